package api

import (
	"net/http"
	"testing"
)

func TestPreviousPasswordOpensNothingAndReachesNoFunction(t *testing.T) {
	a := &API{auth: newAuthenticator("admin", "old", "")}
	a.SetPassword("new")
	for password, want := range map[string]struct{ valid, removed bool }{"new": {true, true}, "old": {false, true}, "other": {}, "": {}} {
		r := &http.Request{Header: http.Header{}}
		r.SetBasicAuth("admin", password)
		valid := a.auth.validCredentials(r)
		a.auth.removePassword(r)
		if removed := len(r.Header) == 0; valid != want.valid || removed != want.removed {
			t.Errorf("%q: valid %t, removed %t, want %+v", password, valid, removed, want)
		}
	}
}
