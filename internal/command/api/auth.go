package api

import (
	"crypto/sha256"
	"crypto/subtle"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/gateway"
)

const headerAuthorization = "Authorization"

// authenticator protects the routes that are not public. It never trusts the
// address of a client: that of a reverse proxy, tunnel or browser on this machine
// is a loopback address, wherever the request comes from.
type authenticator struct {
	// Without a password and a token, nobody is allowed.
	user, token credential
	passwords   atomic.Pointer[passwords]
	crossOrigin *http.CrossOriginProtection
}

// passwords has the valid password, and the one before it. Functions must not see that either, because other instances may still accept it.
type passwords struct{ current, previous credential }

// credential is a hash. No text matches the zero value.
type credential [sha256.Size]byte

// hashSecret returns a credential that nothing matches if secret is empty.
func hashSecret(secret string) credential {
	if secret == "" {
		return credential{}
	}
	return sha256.Sum256([]byte(secret))
}

func newAuthenticator(user, password, token string) *authenticator {
	a := &authenticator{user: sha256.Sum256([]byte(user)), token: hashSecret(token), crossOrigin: http.NewCrossOriginProtection()}
	a.passwords.Store(&passwords{current: hashSecret(password)})
	return a
}

// SetPassword replaces Config.Password. Only one goroutine may call it.
func (a *API) SetPassword(password string) {
	a.auth.passwords.Store(&passwords{current: hashSecret(password), previous: a.auth.passwords.Load().current})
}

// RequireAuth returns a handler that calls next only for requests with weir's password.
func (a *API) RequireAuth(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if a.auth.authorize(w, r) {
			next.ServeHTTP(w, r)
		}
	})
}

// authorize reports whether a request is allowed. If not, it writes a response
// that says what to do.
func (a *authenticator) authorize(w http.ResponseWriter, r *http.Request) (allowed bool) {
	if !a.validCredentials(r) {
		w.Header().Set("WWW-Authenticate", `Basic realm="weir"`)
		gateway.WriteText(w, http.StatusUnauthorized, loginAdvice(r))
		return false
	}
	return a.checkOrigin(w, r)
}

// loginAdvice depends only on what the client has sent, so it reveals nothing.
func loginAdvice(r *http.Request) string {
	if _, password, _ := r.BasicAuth(); strings.HasPrefix(strings.TrimSpace(password), function.KeyPrefix) {
		return "this key is not valid here: check that you have copied all of it, and ask weir's operator whether your function lists it in weir/owner-keys"
	}
	return "send weir's user and password (curl -u, faas-cli login): those of WEIR_BASIC_AUTH_USER and WEIR_BASIC_AUTH_PASSWORD, those in the chart's Secret (see helm get notes), " +
		"or the password in the file that weir's log names. If you own a function, send your key as the password"
}

// checkOrigin refuses a change that a page of another origin asks for. A browser adds a password that it knows to requests of any page.
func (a *authenticator) checkOrigin(w http.ResponseWriter, r *http.Request) (allowed bool) {
	if a.crossOrigin.Check(r) != nil {
		gateway.WriteText(w, http.StatusForbidden, "a page of another origin sent the request")
		return false
	}
	return true
}

// validCredentials always compares all hashes, which have a fixed length, so
// that its duration reveals nothing about user or password.
func (a *authenticator) validCredentials(r *http.Request) bool {
	user, password, given := r.BasicAuth()
	u, p := sha256.Sum256([]byte(user)), sha256.Sum256([]byte(password))
	isUser := subtle.ConstantTimeCompare(u[:], a.user[:])
	withPassword, withToken := isUser&subtle.ConstantTimeCompare(p[:], a.passwords.Load().current[:]), isUser&subtle.ConstantTimeCompare(p[:], a.token[:])
	return given && withPassword|withToken == 1
}

// removePassword removes weir's own password from a request to a function. Other
// values of Authorization belong to the function.
func (a *authenticator) removePassword(r *http.Request) {
	values := r.Header[headerAuthorization]
	if len(values) == 0 {
		return
	}
	values = slices.DeleteFunc(values, a.containsPassword)
	if len(values) == 0 {
		delete(r.Header, headerAuthorization)
	} else {
		r.Header[headerAuthorization] = values
	}
}

// containsPassword reports whether a value of Authorization contains weir's password or token. It also
// finds it after several spaces, and in a list: some proxies join several values.
func (a *authenticator) containsPassword(value string) bool {
	known := a.passwords.Load()
	for item := range strings.SplitSeq(value, ",") {
		item = strings.Join(strings.Fields(item), " ")
		_, password, _ := (&http.Request{Header: http.Header{headerAuthorization: {item}}}).BasicAuth()
		hash := sha256.Sum256([]byte(password))
		for _, secret := range []credential{known.current, known.previous, a.token} {
			if subtle.ConstantTimeCompare(hash[:], secret[:]) == 1 {
				return true
			}
		}
	}
	return false
}
