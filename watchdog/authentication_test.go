package watchdog

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/test/support/programtest"
)

// issuerURL is the fixed address of the issuer with jwt_auth_local.
const issuerURL = "http://127.0.0.1:8000"

// startIssuer makes http.DefaultClient, which faas-middleware uses, connect to h
// instead of issuerURL. The tests that use it cannot run in parallel.
func startIssuer(t *testing.T, h http.Handler) {
	t.Helper()
	s := httptest.NewServer(h)
	transport := &http.Transport{DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
		if "http://"+address == issuerURL {
			address = s.Listener.Addr().String()
		}
		return new(net.Dialer).DialContext(ctx, network, address)
	}}
	http.DefaultClient.Transport = transport
	t.Cleanup(func() {
		http.DefaultClient.Transport = nil
		transport.CloseIdleConnections()
		s.Close()
	})
}

func b64(b []byte) string { return base64.RawURLEncoding.EncodeToString(b) }

func mustJSON(t *testing.T, v any) []byte {
	t.Helper()
	b, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// signer creates tokens without the JWT library, because these tests also test that library.
type signer struct{ key *ecdsa.PrivateKey }

func newSigner(t *testing.T) signer {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	return signer{key}
}

func (s signer) publicKey(t *testing.T) []byte {
	t.Helper()
	point, err := s.key.PublicKey.Bytes() // 4, x, y
	if err != nil {
		t.Fatal(err)
	}
	return point
}

func (s signer) keySet(t *testing.T, kid string) map[string]any {
	p := s.publicKey(t)
	return map[string]any{"keys": []any{map[string]any{
		"kty": "EC", "crv": "P-256", "alg": "ES256", "use": "sig", "kid": kid, "x": b64(p[1:33]), "y": b64(p[33:]),
	}}}
}

func (s signer) token(t *testing.T, alg, kid string, claims map[string]any) string {
	t.Helper()
	header := map[string]any{"typ": "JWT", "alg": alg}
	if kid != "" {
		header["kid"] = kid
	}
	signed := b64(mustJSON(t, header)) + "." + b64(mustJSON(t, claims))
	sum := sha256.Sum256([]byte(signed))
	var signature []byte
	switch alg {
	case "ES256":
		r, s, err := ecdsa.Sign(rand.Reader, s.key, sum[:])
		if err != nil {
			t.Fatal(err)
		}
		signature = make([]byte, 64)
		r.FillBytes(signature[:32])
		s.FillBytes(signature[32:])
	case "HS256": // with the public key as the secret
		mac := hmac.New(sha256.New, s.publicKey(t))
		mac.Write([]byte(signed))
		signature = mac.Sum(nil)
	}
	return signed + "." + b64(signature)
}

// TestAuthenticate sends requests through the complete handler chain of a running
// watchdog: without a valid token for this function, none reaches the handler.
func TestAuthenticate(t *testing.T) {
	issuer, other := newSigner(t), newSigner(t)
	mux := http.NewServeMux()
	mux.HandleFunc("/.well-known/openid-configuration", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"issuer":%q,"jwks_uri":"%s/keys"}`, issuerURL, issuerURL)
	})
	mux.HandleFunc("/keys", func(w http.ResponseWriter, _ *http.Request) {
		_, _ = w.Write(mustJSON(t, issuer.keySet(t, "key-1")))
	})
	startIssuer(t, mux)

	var calls atomic.Int32
	w := startInproc(t, func(http.ResponseWriter, *http.Request) { calls.Add(1) },
		"jwt_auth=true", "jwt_auth_local=true", "OPENFAAS_NAME=env", "OPENFAAS_NAMESPACE=openfaas-fn", "max_inflight=1", "max_queue=1")

	now := time.Now()
	claims := func(change map[string]any) map[string]any {
		c := map[string]any{
			"iss": issuerURL, "aud": issuerURL, "sub": "fed",
			"iat": now.Unix(), "exp": now.Add(time.Hour).Unix(),
			"function": map[string]any{"permissions": []string{"openfaas-fn:env"}},
		}
		maps.Copy(c, change)
		return c
	}
	token := func(change map[string]any) string {
		return "Bearer " + issuer.token(t, "ES256", "key-1", claims(change))
	}
	permit := func(functions ...string) map[string]any {
		return map[string]any{"function": map[string]any{"permissions": functions}}
	}
	audience := func(functions ...string) map[string]any {
		return map[string]any{"function": map[string]any{"permissions": []string{"*"}, "audience": functions}}
	}
	valid := token(nil)
	changed := []byte(valid)
	changed[len(changed)-3] ^= 1
	for _, c := range []struct {
		name, authorization string
		want                int
	}{
		{"valid", valid, 200},
		{"valid for all functions", token(permit("*")), 200},
		{"missing", "", 401},
		{"empty", "Bearer ", 401},
		{"malformed", "Bearer x.y.z", 401},
		{"basic auth", "Basic " + b64([]byte("admin:admin")), 401},
		{"wrong audience", token(map[string]any{"aud": "http://other"}), 401},
		{"wrong issuer", token(map[string]any{"iss": "http://other"}), 401},
		{"expired", token(map[string]any{"exp": now.Add(-time.Minute).Unix()}), 401},
		{"not valid yet", token(map[string]any{"nbf": now.Add(time.Hour).Unix()}), 401},
		{"algorithm none", "Bearer " + issuer.token(t, "none", "key-1", claims(nil)), 401},
		{"public key as secret", "Bearer " + issuer.token(t, "HS256", "key-1", claims(nil)), 401},
		{"unknown key ID", "Bearer " + issuer.token(t, "ES256", "key-2", claims(nil)), 401},
		{"no key ID", "Bearer " + issuer.token(t, "ES256", "", claims(nil)), 401},
		{"signed by another key", "Bearer " + other.token(t, "ES256", "key-1", claims(nil)), 401},
		{"changed signature", string(changed), 401},
		{"other function", token(permit("openfaas-fn:figlet")), 403},
		{"other namespace", token(permit("dev:env")), 403},
		{"no permission", token(permit()), 403},
		{"empty permission", token(permit("")), 403},
		{"valid for the namespace", token(permit("dev:a", "openfaas-fn:*")), 200},
		{"valid for a prefix and a suffix", token(permit("open*:e*v")), 200},
		{"beginning of the name", token(permit("openfaas-fn:en")), 403},
		{"end of the namespace", token(permit("fn:env")), 403},
		{"pattern that matches the beginning", token(permit("*:en")), 403},
		{"pattern with other text after the wildcard", token(permit("openfaas-fn:*x")), 403},
		{"audience of the function", token(audience("openfaas-fn:env")), 200},
		{"audience with a part of the name", token(audience("openfaas-fn:en")), 403},
		{"no expiry", token(map[string]any{"exp": nil}), 401},
	} {
		t.Run(c.name, func(t *testing.T) {
			for _, path := range []string{"/", "/_/health/", "//_/ready"} {
				calls.Store(0)
				var header []string
				if c.authorization != "" {
					header = []string{"Authorization", c.authorization}
				}
				resp, body := get(t, w.url+path, header...)
				if resp.StatusCode != c.want {
					t.Errorf("%s: status %d, want %d: %s", path, resp.StatusCode, c.want, body)
				}
				if reached := calls.Load() == 1; reached != (c.want == 200) {
					t.Errorf("%s: the handler was reached: %v", path, reached)
				}
				if c.want == 401 && !strings.HasPrefix(resp.Header.Get("WWW-Authenticate"), "Bearer ") {
					t.Errorf("%s: WWW-Authenticate %q", path, resp.Header.Get("WWW-Authenticate"))
				}
				if c.want != 200 && resp.Header.Get(contract.HeaderInternalResponse) == "" {
					t.Errorf("%s: no %s", path, contract.HeaderInternalResponse)
				}
			}
		})
	}
}

// A watchdog that cannot fetch the issuer's keys must not start.
func TestAuthenticateWithInvalidIssuer(t *testing.T) {
	var respond atomic.Value
	startIssuer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		respond.Load().(func(http.ResponseWriter))(w)
	}))
	for name, h := range map[string]func(http.ResponseWriter){
		"error":    func(w http.ResponseWriter) { w.WriteHeader(http.StatusBadGateway) },
		"not JSON": func(w http.ResponseWriter) { fmt.Fprint(w, "<html>") },
		"no keys":  func(w http.ResponseWriter) { fmt.Fprint(w, `{"issuer":"x","jwks_uri":"http://127.0.0.1:1"}`) },
		"aborted":  func(http.ResponseWriter) { panic(http.ErrAbortHandler) },
	} {
		respond.Store(h)
		_, err := newJWTAuthHandler(issuerTimeout, Config{JWTAuthLocal: true, FunctionName: "f", FunctionNamespace: "n"}, http.NotFoundHandler())
		if err == nil || !strings.Contains(err.Error(), "jwt_auth") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// faas-middleware sets no timeout for its requests to the issuer.
func TestAuthenticateWithSilentIssuer(t *testing.T) {
	release := make(chan struct{})
	startIssuer(t, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		<-release
		panic(http.ErrAbortHandler)
	}))
	before := runtime.NumGoroutine()
	_, err := newJWTAuthHandler(50*time.Millisecond, Config{JWTAuthLocal: true}, http.NotFoundHandler())
	if err == nil || !strings.Contains(err.Error(), "no response within 50ms") {
		t.Errorf("got %v", err)
	}
	close(release)
	programtest.Eventually(t, "all goroutines have returned", func() bool {
		http.DefaultClient.CloseIdleConnections()
		return runtime.NumGoroutine() <= before
	})
}

func TestLoginOfOfWatchdogIsNotDropped(t *testing.T) {
	const login = " oauth_base_url=https://shop.example oauth_signing_key=key"
	for env, want := range map[string]bool{
		"fprocess=cat oauth_enabled=true" + login:                            true,
		"mode=static oauth_enabled=1" + login:                                true,
		"fprocess=cat oauth_enabled=false" + login:                           false,
		"fprocess=cat oauth_enabled=true oauth_client_id=shop":               false,
		"fprocess=cat mode=classic oauth_enabled=true" + login:               false,
		"fprocess=/usr/bin/of-watchdog mode=http oauth_enabled=true" + login: false,
	} {
		_, err := New(mustConfig(t, ModeStreaming, strings.Fields(env)...))
		if (err != nil) != want || want && !strings.Contains(err.Error(), "weir/keys") {
			t.Errorf("%s: got %v, want refused %v", env, err, want)
		}
	}
}

func TestOneShotAndIssuerAreRefusedOnlyWhenOn(t *testing.T) {
	const jwt = "jwt_auth=true OPENFAAS_NAME=f OPENFAAS_NAMESPACE=fn "
	for env, refused := range map[string]string{
		"one_shot=true":                      "one_shot",
		"one_shot=1":                         "one_shot",
		"one_shot=false":                     "",
		"one_shot=True":                      "",
		"one_shot=true mode=classic":         "",
		"jwt_auth_issuer=https://id.example": "",
		jwt:                                  "",
		jwt + "jwt_auth_issuer=https://id.example":                               "jwt_auth_issuer",
		jwt + "jwt_auth_issuer=https://id.example mode=classic":                  "jwt_auth_issuer",
		jwt + "jwt_auth_issuer=http://gateway.openfaas:8080/":                    "",
		jwt + "jwt_auth_issuer=http://gateway.openfaas:8080 jwt_auth_local=true": "jwt_auth_issuer",
	} {
		cfg := mustConfig(t, ModeStreaming, strings.Fields("fprocess=cat "+env)...)
		err := cfg.Validate()
		if (err == nil) != (refused == "") || err != nil && !strings.HasPrefix(err.Error(), refused+"=") {
			t.Errorf("%s: got %v, want refused: %q", env, err, refused)
		}
	}
}
