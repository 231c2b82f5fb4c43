package gateway

import "testing"

func TestLoggedPathHasNoSecrets(t *testing.T) {
	t.Parallel()
	for target, want := range map[string]string{
		"/function/app/x?key=secret":        "/function/app/x",
		"/async-call/secret-1":              "/async-call/…",
		"/function/app/async-call/secret-1": "/function/app/async-call/…",
	} {
		if got := loggedPath(target); got != want {
			t.Errorf("%s: got %q, want %q", target, got, want)
		}
	}
}
