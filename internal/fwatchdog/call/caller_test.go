package call

import (
	"net/http/httptest"
	"testing"

	"github.com/weir-run/weir/internal/base/contract"
)

func TestCallerIsAnAddressWithoutPortAndZone(t *testing.T) {
	for remote, want := range map[string]string{
		"192.0.2.1:80": "192.0.2.1", "[2001:db8::1]:80": "2001:db8::1", "[fe80::1%eth0]:80": "fe80::1",
	} {
		r := httptest.NewRequest("GET", "/", nil)
		r.RemoteAddr = remote
		(&Call{Request: r}).addCallerAddress()
		if got := r.Header.Get(contract.HeaderForwardedFor); got != want {
			t.Errorf("%s: %q, want %q", remote, got, want)
		}
	}
}
