package main_test

import (
	"net/http"
	"testing"
)

//test:slow
func TestOAuthLoginStopsOnlyItsFunction(t *testing.T) {
	t.Parallel()
	p := startLocal(t, `functions:
  own: {fprocess: cat, environment: {oauth_enabled: true}}
  shop: {fprocess: cat, environment: {oauth_enabled: true, oauth_base_url: "https://shop.example", oauth_signing_key: key}}
`)
	p.get("/function/own").check(t, http.StatusOK)
	p.WaitLog("shop cannot start: oauth_enabled")
	p.WaitLog(`oauth_enabled="true": expected`) // from the replica
}
