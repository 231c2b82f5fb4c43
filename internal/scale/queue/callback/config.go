package callback

import (
	"cmp"
	"crypto/x509"
	"net"
	"net/netip"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

// DefaultConcurrency is the default of Config.Concurrency. It spares a small receiver.
const DefaultConcurrency = 8

// Config has the settings for sending results to callback URLs. The queue applies MaxBody, Retry and MaxAge.
//
// Only http and https are supported. Redirects are not followed, and no proxy is used. Addresses of
// this host, loopback, link-local, metadata services, multicast and reserved ones are refused.
// Private networks such as 10.0.0.0/8 are allowed, because receivers are usually in the cluster, but not for strangers.
type Config struct {
	// Allow has hosts, addresses and networks (CIDR) that are allowed in addition, with all
	// addresses of a host.
	Allow []string
	// DenyPrivate refuses private networks for all callers.
	DenyPrivate bool
	// IsInCluster reports whether a public address belongs to weir's cluster, and so counts as private. May be nil.
	IsInCluster func(netip.Addr) bool
	// Own has the names of weir itself, as HOST or HOST:PORT. A callback to one of them becomes a
	// call of the function in its path. For a stranger, the host must also be in Allow.
	Own []string
	// Namespace is the default namespace of functions in such paths.
	Namespace string
	// Timeout limits one attempt, from the DNS lookup to the end of the response. The default is 30
	// seconds.
	Timeout time.Duration
	// Concurrency is how many callbacks one host gets at once. The default is 8.
	Concurrency int
	// MaxBody is the maximum size of a result's body. A call with a larger one fails. The default is 1 MiB.
	MaxBody int64
	// Retry has the limits for retries after any status but 2xx, and if there was no response. Codes is
	// ignored. The default is 10 attempts within half an hour, with waits from 5 seconds to 10
	// minutes.
	Retry function.RetryPolicy
	// MaxAge is how long after the end of its call a callback is tried. The default is 24 hours.
	MaxAge time.Duration
	// RootCAs verify the certificates of receivers. The default is those of the system.
	RootCAs *x509.CertPool
	// Resolver resolves the names of receivers. The default is that of the system.
	Resolver *net.Resolver
}

// WithDefaults returns the settings with the default for each limit that is not set.
func (cfg Config) WithDefaults() Config {
	cfg.Timeout = cmp.Or(max(0, cfg.Timeout), 30*time.Second)
	cfg.Concurrency = cmp.Or(max(0, cfg.Concurrency), DefaultConcurrency)
	cfg.MaxBody = cmp.Or(max(0, cfg.MaxBody), 1<<20)
	cfg.MaxAge = cmp.Or(max(0, cfg.MaxAge), 24*time.Hour)
	cfg.Retry.Attempts = cmp.Or(cfg.Retry.Attempts, 10)
	cfg.Retry.Jitter = cmp.Or(cfg.Retry.Jitter, function.EqualJitter)
	if cfg.Retry.MinWait == 0 && cfg.Retry.MaxWait == 0 {
		cfg.Retry.MinWait, cfg.Retry.MaxWait = 5*time.Second, 10*time.Minute
	}
	cfg.Retry.Codes = nil
	for code := 100; code < 1000; code++ {
		if code/100 != 2 {
			cfg.Retry.Codes = append(cfg.Retry.Codes, code)
		}
	}
	return cfg
}

// CheckAllowedHosts validates Config.Allow.
func CheckAllowedHosts(allow []string) error {
	_, err := newAddressGuard(allow)
	return err
}

// CheckOwnHosts validates Config.Own.
func CheckOwnHosts(own []string) error {
	_, err := parseOwnHosts(own)
	return err
}
