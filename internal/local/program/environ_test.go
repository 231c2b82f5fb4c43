package program

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/settings"
	"github.com/weir-run/weir/internal/local/stack"
)

func TestHandlerGetsTheProxyAndCAsButNoSecrets(t *testing.T) {
	const direct = "localhost,127.0.0.1,127.0.0.0/8,0.0.0.0,.local,10.0.0.0/8,172.16.0.0/12,192.168.0.0/16,169.254.169.254,192.0.2.1"
	for _, c := range []struct{ name, machine, function, want string }{
		{"nothing", "TOKEN=secret no_proxy=lan", "", ""},
		{"a proxy", "TOKEN=secret https_proxy=p", "", "NO_PROXY=" + direct + " https_proxy=p no_proxy=" + direct},
		{"the machine's exceptions", "HTTP_PROXY=p NO_PROXY=lan,localhost", "", "HTTP_PROXY=p NO_PROXY=lan," + direct + " no_proxy=lan," + direct},
		{"the function's exceptions", "all_proxy=p no_proxy=lan", "NO_PROXY=nas", "NO_PROXY=nas," + direct + " all_proxy=p no_proxy=nas," + direct},
		{"no host takes the proxy", "http_proxy=p no_proxy=*", "", "NO_PROXY=* http_proxy=p no_proxy=*"},
		{"the function's own proxy", "http_proxy=p no_proxy=*", "HTTP_PROXY=own", "HTTP_PROXY=own"},
		{"a function without a proxy", "http_proxy=p https_proxy=p", "http_proxy=", "http_proxy="},
		{"CAs", "SSL_CERT_FILE=/ca NODE_EXTRA_CA_CERTS=/ca", "", "NODE_EXTRA_CA_CERTS=/ca SSL_CERT_FILE=/ca"},
		{"the function's own CA", "CURL_CA_BUNDLE=/ca", "SSL_CERT_FILE=/own", "SSL_CERT_FILE=/own"},
	} {
		cfg := Host{Environ: strings.Fields(c.machine), GatewayURL: func() string { return "http://192.0.2.1:8080" }}
		handlerVariables := func(cfg Host, function string) (all []string) {
			d := &Definition{Source: &stack.Function{}, environment: settings.ParseEnviron(strings.Fields(function))}
			for _, variable := range cfg.ReplicaEnviron(d, validationPorts, "/replica", "") {
				if variable, ok := strings.CutPrefix(variable, contract.HandlerEnvPrefix); ok {
					all = append(all, variable)
				}
			}
			return all
		}
		usual := handlerVariables(Host{GatewayURL: cfg.GatewayURL}, "")
		added := slices.DeleteFunc(handlerVariables(cfg, c.function), func(variable string) bool { return slices.Contains(usual, variable) })
		if got := strings.Join(added, " "); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestDiskGuardNeedsNoDirectoryThatIsCleaned(t *testing.T) {
	c := &Host{TempDir: t.TempDir()}
	d := &Definition{Source: &stack.Function{}}
	env := c.ReplicaEnviron(d, validationPorts, "/replica", "")
	if !slices.Contains(env, "disk_path="+c.TempDir) {
		t.Errorf("got %v", env)
	}
	d.environment = map[string]string{"disk_size": "1Gi"}
	if env := c.ReplicaEnviron(d, validationPorts, "/replica", ""); strings.Contains(fmt.Sprint(env), "disk_path") {
		t.Errorf("disk_size would count the files of others: %v", env)
	}
}
