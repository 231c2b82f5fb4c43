package server

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/queue/callback"
)

// reportFunc reports an invalid setting. The message names the variable, its value
// and what was expected.
type reportFunc func(format string, args ...any)

// validate finds settings that are invalid on their own or do not fit together, and
// reads the password files.
func (s *Config) validate(report reportFunc) {
	s.validateNames(report)
	s.validateAddresses(report)
	s.validateStore(report)
	s.validateCallbacks(report)
	switch {
	case s.Provider == "local" && s.Stack == "":
		report("WEIR_STACK is not set: expected the path of a stack.yaml for WEIR_PROVIDER=local")
	case s.Provider == "kubernetes" && s.Stack != "":
		report("WEIR_STACK=%q: a stack file is used only with WEIR_PROVIDER=local; for Kubernetes, create functions with kubectl apply", s.Stack)
	}
	s.checkPasswordSecret(report)
	readPasswordFile(report, "WEIR_BASIC_AUTH_PASSWORD", &s.BasicAuthPassword, s.BasicAuthPasswordFile)
	readPasswordFile(report, "WEIR_NATS_PASSWORD", &s.NatsPassword, s.NatsPasswordFile)
}

func (s *Config) validateNames(report reportFunc) {
	namespaces := splitList(s.Namespace)
	switch {
	case s.Namespace == "":
	case s.Provider == "local" && (len(namespaces) != 1 || !isDNSLabel(namespaces[0])):
		report("WEIR_NAMESPACE=%q: expected one namespace (lower case letters, digits and '-') for functions for which the stack file names none; with WEIR_PROVIDER=local, weir serves all namespaces in the stack file", s.Namespace)
	case len(namespaces) == 0, slices.ContainsFunc(namespaces, func(name string) bool { return name != "*" && !isDNSLabel(name) }):
		report("WEIR_NAMESPACE=%q: expected namespaces separated by commas, each of lower case letters, digits and '-', or *", s.Namespace)
	}
	if _, ok := function.ParseList(s.IgnorePeers, function.ParsePeer); !ok {
		report("WEIR_IGNORE_PEERS=%q: expected up to %d IP addresses or ranges such as 10.1.0.0/16, separated by commas", s.IgnorePeers, function.MaxIgnoreListLength)
	}
	if slices.ContainsFunc(splitList(s.PrometheusNamespaces), func(name string) bool { return !isDNSLabel(name) }) {
		report("WEIR_PROMETHEUS_NAMESPACES=%q: expected namespaces separated by commas, each of lower case letters, digits and '-'", s.PrometheusNamespaces)
	}
	// WEIR_RELEASE is the name of a Lease, the value of a label, and part of the
	// names of streams, which may not contain dots.
	if !isDNSLabel(s.Release) {
		report("WEIR_RELEASE=%q: expected lower case letters, digits and '-', at most 63", s.Release)
	}
	if strings.Contains(s.BasicAuthUser, ":") {
		report("WEIR_BASIC_AUTH_USER=%q: expected a name without ':', which separates user and password in basic auth", s.BasicAuthUser)
	}
}

func isDNSLabel(text string) bool {
	ref, err := function.ParseRef(text, "default")
	return err == nil && ref.Name == text
}

// validateAddresses checks the addresses that weir listens on.
func (s *Config) validateAddresses(report reportFunc) {
	for _, a := range []struct{ name, address string }{
		{"WEIR_LISTEN", s.Listen}, {"WEIR_METRICS_LISTEN", s.MetricsListen}, {"WEIR_NATS_LISTEN", s.NatsListen},
		{"WEIR_DASHBOARD_LISTEN", s.DashboardListen},
	} {
		host, port, err := net.SplitHostPort(a.address)
		if err == nil {
			_, err = strconv.ParseUint(port, 10, 16)
		}
		switch {
		case a.address == "":
		case err != nil || strings.ContainsAny(host, " /"):
			report("%s=%q: expected host:port or :port, such as :8080", a.name, a.address)
		case a.name == "WEIR_NATS_LISTEN" && !isLoopback(host):
			report("%s=%q: expected a loopback address such as 127.0.0.1:4222, because the server has no password", a.name, a.address)
		}
	}
	if s.Listen == s.MetricsListen && !strings.HasSuffix(s.Listen, ":0") {
		report("WEIR_METRICS_LISTEN=%q: expected another address than WEIR_LISTEN", s.MetricsListen)
	}
}

// hasStore reports whether asynchronous calls are enabled.
func (s *Config) hasStore() bool { return s.usesEmbeddedNATS() || s.NatsURL != "" }

// usesEmbeddedNATS reports whether weir runs an embedded NATS server, which stores the calls in
// WEIR_DATA_DIR or the default store.
func (s *Config) usesEmbeddedNATS() bool { return s.DataDir != "" || s.defaultStore != "" }

// maxStoreBytes returns the maximum size of all queued calls in bytes. With 0, the store chooses it for its NATS account.
func (s *Config) maxStoreBytes() int64 {
	switch {
	case s.AsyncMaxStore > 0:
		return s.AsyncMaxStore
	case s.usesEmbeddedNATS():
		return 10 << 30
	}
	return 0
}

func (s *Config) validateStore(report reportFunc) {
	external := s.NatsURL != ""
	if s.usesEmbeddedNATS() && external {
		report("WEIR_DATA_DIR and WEIR_NATS_URL are both set: expected one of them")
	}
	for _, f := range []struct {
		name string
		set  bool
	}{
		{"WEIR_NATS_CREDENTIALS", s.NatsCredentials != ""}, {"WEIR_NATS_USER", s.NatsUser != ""},
		{"WEIR_NATS_PASSWORD", s.NatsPassword != ""}, {"WEIR_NATS_PASSWORD_FILE", s.NatsPasswordFile != ""},
		{"WEIR_NATS_CA", s.NatsCa != ""}, {"WEIR_NATS_CERT", s.NatsCert != ""}, {"WEIR_NATS_KEY", s.NatsKey != ""},
		{"WEIR_NATS_REPLICAS", s.NatsReplicas > 1}, {"WEIR_NATS_DOMAIN", s.NatsDomain != ""},
	} {
		if f.set && !external {
			report("%s is set, but WEIR_NATS_URL is not", f.name)
		}
	}
	if external && s.NatsSync == "always" {
		report("WEIR_NATS_SYNC=%q: WEIR_NATS_URL does not support it; configure the servers instead (jetstream { sync_interval: always })", s.NatsSync)
	}
	if s.NatsListen != "" && !s.usesEmbeddedNATS() {
		report("WEIR_NATS_LISTEN=%q: requires WEIR_DATA_DIR, which is not set", s.NatsListen)
	}
	for server := range strings.SplitSeq(s.NatsURL, ",") {
		u, err := url.Parse(strings.TrimSpace(server))
		if external && (err != nil || u.Host == "" || !slices.Contains([]string{"nats", "tls", "ws", "wss"}, u.Scheme)) {
			report("WEIR_NATS_URL: expected nats://host:port, or several separated by commas") // the URL may contain a password
			break
		}
	}
	if (s.NatsCert == "") != (s.NatsKey == "") {
		report("WEIR_NATS_CERT and WEIR_NATS_KEY: expected both or none")
	}
	if strings.ContainsAny(s.NatsPrefix, ". \t*>/\\") {
		report("WEIR_NATS_PREFIX=%q: expected a word without dots, spaces, slashes, * and >", s.NatsPrefix)
	}
	for _, f := range []struct{ name, path string }{
		{"WEIR_NATS_CREDENTIALS", s.NatsCredentials}, {"WEIR_NATS_CA", s.NatsCa},
		{"WEIR_NATS_CERT", s.NatsCert}, {"WEIR_NATS_KEY", s.NatsKey},
	} {
		if f.path == "" {
			continue
		}
		if _, err := os.ReadFile(f.path); err != nil {
			report("%s=%q: %w", f.name, f.path, err)
		}
	}
}

func isLoopback(host string) bool {
	ip, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && ip.IsLoopback()
}

// validateCallbacks checks hosts and networks at startup: the queue would check them
// only once the servers of WEIR_NATS_URL are available.
func (s *Config) validateCallbacks(report reportFunc) {
	if err := callback.CheckAllowedHosts(splitList(s.CallbackAllow)); err != nil {
		report("WEIR_CALLBACK_ALLOW=%q: %w", s.CallbackAllow, err)
	}
	if err := callback.CheckOwnHosts(splitList(s.Hosts)); err != nil {
		report("WEIR_HOSTS=%q: %w", s.Hosts, err)
	}
}

// readPasswordFile sets a password from its file, if one is configured.
func readPasswordFile(report reportFunc, name string, password *string, file string) {
	if file == "" {
		return
	}
	if *password != "" {
		report("%s and %s_FILE are both set: expected one of them", name, name)
		return
	}
	text, err := ReadPassword(file)
	if err != nil {
		report("%s_FILE=%q: %w", name, file, err)
	}
	*password = text
}

// maxPasswordSize protects against a path to a huge file.
const maxPasswordSize = 4096

// ReadPassword returns the password in a file, without the line breaks at its end.
func ReadPassword(file string) (string, error) {
	f, err := os.Open(file)
	if err != nil {
		return "", err
	}
	defer func() { _ = f.Close() }()
	return ReadPasswordFrom(f)
}

// ReadPasswordFrom is ReadPassword for an open file.
func ReadPasswordFrom(r io.Reader) (string, error) {
	text, err := io.ReadAll(io.LimitReader(r, maxPasswordSize+1))
	switch {
	case err != nil:
		return "", err
	case len(text) > maxPasswordSize:
		return "", fmt.Errorf("longer than %d bytes: expected a password", maxPasswordSize)
	}
	password := strings.TrimRight(string(text), "\r\n")
	if password == "" {
		return "", errors.New("empty: expected a password")
	}
	return password, nil
}
