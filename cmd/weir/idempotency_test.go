package main_test

import (
	"net/http"
	"testing"
)

func TestSameKeyDoesNotRevealAnotherUsersCall(t *testing.T) {
	t.Parallel()
	p := startAsync(t, "functions:\n"+catFunction("invoice"))
	for _, header := range []string{"Authorization", "X-Api-Key", "Cookie"} {
		key := "Idempotency-Key: order-with-" + header
		first := p.submitAccepted("invoice", "tea", key, header+": ada")

		other := p.request(http.MethodPost, "/async-function/invoice", "tea", key, header+": bob")
		other.check(t, http.StatusUnprocessableEntity, "Idempotency-Key")
		if other.Header.Get("X-Weir-Error") != "key_reused" || other.Header.Get("Location") != "" {
			t.Errorf("another %s gets the header %v", header, other.Header)
		}
		if again := p.submitAccepted("invoice", "tea", key, header+": ada"); again != first {
			t.Errorf("the same %s gets the call %s, want %s", header, again, first)
		}
	}
}
