package watchdog

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/openfaas/faas-middleware/auth"

	"github.com/weir-run/weir/internal/fwatchdog/call"
)

// issuerTimeout limits the request for the issuer's keys at the start. It is long
// enough for slow DNS, but shorter than the time limit of common startup probes.
const issuerTimeout = 10 * time.Second

// newJWTAuthHandler returns a handler that checks the token of each request before it calls
// next. It responds with 401 if there is no valid token, and with 403 if the token is
// for another function. newJWTAuthHandler fetches the issuer's keys, and returns an error if
// that takes longer than timeout. faas-middleware has no timeout for this, so its
// goroutine then remains until the connection is closed.
func newJWTAuthHandler(timeout time.Duration, cfg Config, next http.Handler) (http.Handler, error) {
	type result struct {
		handler http.Handler
		err     error
	}
	results := make(chan result, 1)
	go func() {
		h, err := auth.NewJWTAuthMiddleware(auth.JWTAuthOptions{
			Name:           cfg.FunctionName,
			Namespace:      cfg.FunctionNamespace,
			LocalAuthority: cfg.JWTAuthLocal,
			Debug:          cfg.JWTAuthDebug,
		}, newClaimsCheckHandler(cfg, next))
		results <- result{h, err}
	}()

	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case r := <-results:
		if r.err != nil {
			return nil, fmt.Errorf("jwt_auth: fetch the token issuer's keys: %w", r.err)
		}
		return r.handler, nil
	case <-timer.C:
		return nil, fmt.Errorf("jwt_auth: fetch the token issuer's keys: no response within %s", timeout)
	}
}

// newClaimsCheckHandler checks the claims of a token whose signature faas-middleware has
// verified. faas-middleware v1.2.5 accepts tokens that never expire, and permissions
// and audiences that match only a part of the function's name: a token for dev:pay opens
// dev:payroll. newClaimsCheckHandler is needed only until a release of faas-middleware checks both.
func newClaimsCheckHandler(cfg Config, next http.Handler) http.Handler {
	function := cfg.FunctionNamespace + ":" + cfg.FunctionName
	return http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		var claims auth.FunctionClaims
		token := strings.Split(strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer "), ".")
		payload, err := base64.RawURLEncoding.DecodeString(token[min(1, len(token)-1)])
		if err == nil {
			err = json.Unmarshal(payload, &claims)
		}
		if err == nil && claims.ExpiresAt == nil {
			err = errors.New("it has no expiry (exp)")
		}
		header := rw.Header()
		if err != nil {
			header["Www-Authenticate"] = []string{"Bearer realm=function"}
			call.RespondAsWatchdog(rw, http.StatusUnauthorized, fmt.Sprintf("invalid token: %v\n", err))
			return
		}
		matches := func(pattern string) bool { return matchesWildcard(pattern, function) }
		granted := claims.Authentication
		if !slices.ContainsFunc(granted.Permissions, matches) ||
			len(granted.Audience) > 0 && !slices.ContainsFunc(granted.Audience, matches) {
			call.RespondAsWatchdog(rw, http.StatusForbidden, "the token does not permit calls of "+function+"\n")
			return
		}
		next.ServeHTTP(rw, r)
	})
}

// matchesWildcard reports whether the pattern matches the whole name. * matches any text.
func matchesWildcard(pattern, name string) bool {
	expression := strings.ReplaceAll(regexp.QuoteMeta(pattern), `\*`, ".*")
	ok, err := regexp.MatchString("^"+expression+"$", name)
	return ok && err == nil
}
