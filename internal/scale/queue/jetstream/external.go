package jetstream

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"math"
	"os"
	"strings"
	"sync"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/weir-run/weir/internal/scale/queue/jetstream/natserr"
	"github.com/weir-run/weir/internal/scale/queue/jetstream/natsfile"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// externalServers is the backend for Config.URL. quota.go, replicas.go, quorum.go and lost.go deal with what only such servers do.
type externalServers struct {
	store *Store
}

func (x externalServers) Connect(options ...nats.Option) (*nats.Conn, error) {
	if x.store.cfg.User != "" {
		options = append(options, nats.UserInfoHandler(x.userInfo))
	}
	options, err := x.fileOptions(options)
	if err != nil {
		return nil, err
	}
	conn, err := nats.Connect(x.store.cfg.URL, options...)
	if err != nil {
		return nil, x.connectError(err)
	}
	return conn, nil
}

func (x externalServers) userInfo() (user, password string) {
	c := &x.store.cfg
	if c.CurrentPassword != nil {
		return c.User, c.CurrentPassword()
	}
	return c.User, c.Password
}

// fileOptions adds the options that refer to files. It reads the files because the library reads
// some of them later.
func (x externalServers) fileOptions(options []nats.Option) ([]nats.Option, error) {
	c := &x.store.cfg
	for what, path := range map[string]string{"credentials": c.Credentials, "CA": c.CA, "certificate": c.Certificate, "key": c.Key} {
		if path == "" {
			continue
		}
		if _, err := os.ReadFile(path); err != nil {
			return nil, fmt.Errorf("%s for NATS: %w", what, err)
		}
	}
	if c.Credentials != "" {
		options = append(options, nats.UserCredentials(c.Credentials))
	}
	if c.CA != "" {
		options = append(options, nats.RootCAs(c.CA))
	}
	if (c.Certificate == "") != (c.Key == "") {
		return nil, errors.New("the client certificate for NATS and its key must be set together")
	}
	if c.Certificate != "" {
		options = append(options, nats.ClientCert(c.Certificate, c.Key))
	}
	return options, nil
}

// connectError wraps storage.ErrUnavailable only if another attempt may succeed.
func (x externalServers) connectError(err error) error {
	what := "NATS at " + withoutSecrets(x.store.cfg.URL)
	var unknown x509.UnknownAuthorityError
	var host x509.HostnameError
	var record tls.RecordHeaderError
	var invalid x509.CertificateInvalidError
	switch {
	case errors.As(err, &unknown):
		return fmt.Errorf("%s: its certificate was signed by an unknown CA: set the CA's file: %w", what, err)
	case strings.Contains(err.Error(), "after TLS handshake"), strings.Contains(err.Error(), "tls: certificate required"):
		return fmt.Errorf("%s: it closed the TLS connection: it probably requires a client certificate from a CA that it knows: %w", what, err)
	case errors.As(err, &host), errors.As(err, &record), errors.As(err, &invalid),
		strings.Contains(err.Error(), "tls: "):
		return fmt.Errorf("%s: TLS: %w", what, err)
	case errors.Is(err, nats.ErrSecureConnWanted):
		return fmt.Errorf("%s: the server does not support TLS: use nats:// and no CA, or configure a certificate for it: %w", what, err)
	case errors.Is(err, nats.ErrSecureConnRequired):
		return fmt.Errorf("%s: the server requires TLS: use tls://: %w", what, err)
	case errors.Is(err, nats.ErrAuthorization), errors.Is(err, nats.ErrAuthExpired), errors.Is(err, nats.ErrAuthRevoked),
		errors.Is(err, nats.ErrAccountAuthExpired), errors.Is(err, nats.ErrNkeysNotSupported):
		return fmt.Errorf("%s: it rejects these credentials: %w", what, err)
	case strings.Contains(err.Error(), "root certificate"):
		return fmt.Errorf("%s: the CA's file has no certificate in PEM format: %w", what, err)
	case strings.Contains(err.Error(), "signing nonce"), strings.Contains(err.Error(), "user jwt"):
		return fmt.Errorf("%s: the credentials file is not a .creds file of NATS: %w", what, err)
	case strings.Contains(err.Error(), "parse"), strings.Contains(err.Error(), "invalid port"):
		return fmt.Errorf("%s: expected nats://HOST:PORT or tls://HOST:PORT, or several separated by commas: %w", what, err)
	}
	return fmt.Errorf("%s: %w: %w", what, storage.ErrUnavailable, err)
}

func withoutSecrets(urls string) string {
	all := strings.Split(urls, ",")
	for i, u := range all {
		if at := strings.LastIndexByte(u, '@'); at >= 0 {
			scheme, _, ok := strings.Cut(u, "://")
			all[i] = u[at+1:]
			if ok {
				all[i] = scheme + "://" + all[i]
			}
		}
	}
	return strings.Join(all, ",")
}

func (x externalServers) Explain(action string, err error) error {
	if api, ok := errors.AsType[*jetstream.APIError](err); ok {
		switch api.ErrorCode {
		case natserr.CodeReplicasNotSupported:
			return fmt.Errorf("%s: the NATS server is not part of a cluster and cannot store %d replicas: use 1, or the URLs of a cluster", action, x.store.cfg.Replicas)
		case natserr.CodeNoPeers:
			return fmt.Errorf("%s: %w: the NATS cluster does not have enough servers with space for %d replicas (%s)", action, storage.ErrUnavailable, max(x.store.cfg.Replicas, 1), api.Description)
		case natserr.CodeMaxStreams:
			return fmt.Errorf("%s: the NATS account allows no more streams, and weir needs four: raise its max_streams", action)
		case natserr.CodeInvalidStream:
			return fmt.Errorf("%s: the NATS server rejects its settings: %w", action, err)
		case natserr.CodeInsufficientStorage, natserr.CodeAccountLimitExceeded, natserr.CodeInsufficientResources, natserr.CodeMaxStreamBytes:
			return fmt.Errorf("%s: the NATS server does not have the space that weir reserves (%s): raise the account's limits (max_file, which counts each copy, and disk_max_stream_bytes) or the server's (max_file_store), or lower WEIR_ASYNC_MAX_STORE; without that setting, weir fits into an account with 100 MiB for each copy", action, api.Description)
		case jetstream.JSErrCodeJetStreamNotEnabled, jetstream.JSErrCodeJetStreamNotEnabledForAccount:
			return fmt.Errorf("%s: %w", action, errNoJetStream)
		}
		if api.Code == 400 || api.Code == 403 {
			return fmt.Errorf("%s: %w", action, err)
		}
	}
	return natserr.Wrap(action, err)
}

func (x externalServers) Attach(context.Context) (parts, error) {
	s := x.store
	return parts{ItemStore: s.calls, RecordStore: s.outcomes, DeadLetterStore: s.deadLetters}, nil
}

func (x externalServers) Run(ctx context.Context) {
	var tasks sync.WaitGroup
	tasks.Go(func() { x.store.watchStreams(ctx) })
	tasks.Go(func() { x.watchConnection(ctx) })
	tasks.Go(func() { x.store.watchQuorum(ctx) })
	tasks.Wait()
}

func (x externalServers) MaxRecords() int64 { return x.store.cfg.MaxRecords }

// SpaceForRecords is unlimited, because the stream has reserved its size.
func (externalServers) SpaceForRecords(context.Context, int64) (int64, error) {
	return math.MaxInt64, nil
}

// A lost stream is created again, and reported; see lost.go.
func (externalServers) CheckNewStream(string) error { return nil }
func (externalServers) MarkCreated(string) error    { return nil }

// The servers use their own disks and memory.
func (externalServers) Files(string) natsfile.Stream { return "" }
func (externalServers) MaxDeliveries() int64         { return -1 }
func (externalServers) LimitBlocks(string)           {}

func (externalServers) Outage() error { return nil }
func (externalServers) Close()        {}
