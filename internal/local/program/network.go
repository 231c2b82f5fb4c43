package program

import (
	"cmp"
	"net/url"
	"slices"
	"strings"

	"github.com/weir-run/weir/internal/base/contract"
)

// A handler needs the machine's proxy and certificate authorities to reach what the user's shell reaches. weir passes on
// only these, because other variables may be secrets. Programs differ in which variable of a kind they prefer, so a
// function that sets one itself gets none of that kind.
var (
	proxyVariables = []string{"http_proxy", "HTTP_PROXY", "https_proxy", "HTTPS_PROXY", "all_proxy", "ALL_PROXY"}
	caVariables    = []string{
		"SSL_CERT_FILE", "SSL_CERT_DIR", "CURL_CA_BUNDLE", "REQUESTS_CA_BUNDLE", "NODE_EXTRA_CA_CERTS", "NODE_USE_SYSTEM_CA",
		"AWS_CA_BUNDLE", "GIT_SSL_CAINFO", "GRPC_DEFAULT_SSL_ROOTS_FILE_PATH", "NIX_SSL_CERT_FILE",
	}
)

// directHosts take no inherited proxy, because one can seldom reach them: this machine, the LAN, and the service from
// which a cloud's SDK gets its credentials. Programs that know no address ranges ignore those.
var directHosts = []string{
	"localhost", LoopbackAddress, "127.0.0.0/8", "0.0.0.0", ".local", "10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "169.254.169.254",
}

// nodeProxySwitch makes Node use the proxy variables.
const nodeProxySwitch = "NODE_USE_ENV_PROXY"

// inheritNetworkVariables adds the proxy and CA variables of machine to those of a handler.
func inheritNetworkVariables(handler, machine map[string]string) {
	inheritUnlessSet(handler, machine, caVariables...)
	if !inheritUnlessSet(handler, machine, proxyVariables...) {
		return
	}
	inheritUnlessSet(handler, machine, nodeProxySwitch)
	inheritUnlessSet(handler, machine, "no_proxy", "NO_PROXY")

	direct := slices.Clone(directHosts)
	if gateway, err := url.Parse(handler[contract.EnvGatewayURL]); err == nil && gateway.Hostname() != "" {
		direct = append(direct, gateway.Hostname())
	}
	lower := cmp.Or(handler["no_proxy"], handler["NO_PROXY"])
	upper := cmp.Or(handler["NO_PROXY"], handler["no_proxy"])
	handler["no_proxy"] = withDirectHosts(lower, direct)
	handler["NO_PROXY"] = withDirectHosts(upper, direct)
}

// inheritUnlessSet copies the variables with these names, unless handler has one of them, even an empty one.
func inheritUnlessSet(handler, machine map[string]string, names ...string) (copiedAny bool) {
	for _, name := range names {
		if _, isSet := handler[name]; isSet {
			return false
		}
	}
	for _, name := range names {
		if value := machine[name]; value != "" {
			handler[name] = value
			copiedAny = true
		}
	}
	return copiedAny
}

// withDirectHosts adds hosts to a value of no_proxy.
func withDirectHosts(noProxy string, hosts []string) string {
	if noProxy == "*" { // most programs accept it only alone
		return noProxy
	}
	all := strings.FieldsFunc(noProxy, func(r rune) bool { return r == ',' || r == ' ' })
	for _, host := range hosts {
		if !slices.Contains(all, host) {
			all = append(all, host)
		}
	}
	return strings.Join(all, ",")
}
