package proxy

import (
	"context"
	"fmt"
	"io"
	"net"
	"time"
)

// Knock is a connection that shows when the upstream accepts one. Its sending half is closed, so
// a server that accepts it closes the other half, and calls no handler.
type Knock struct {
	net.Conn
	Address string // of the upstream
	Opened  time.Time
}

// Knock opens such a connection, without a byte. The error wraps ErrUnreachable.
func (p *Proxy) Knock(ctx context.Context) (*Knock, error) { return p.knock(ctx, "") }

// KnockWithInvalidRequest is Knock for a server that may not notice the end of a connection. Most servers log it.
func (p *Proxy) KnockWithInvalidRequest(ctx context.Context) (*Knock, error) {
	return p.knock(ctx, serverProbeRequest+serverProbeRequestTail)
}

func (p *Proxy) knock(ctx context.Context, request string) (*Knock, error) {
	_, address := p.Address()
	c, err := p.dialVerified(ctx, &net.Dialer{Timeout: defaultDialTimeout}, route{})
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrUnreachable, err)
	}
	// If one of these fails, so does the read.
	if request != "" {
		_, _ = io.WriteString(c, request)
	}
	closeWrite(c)
	return &Knock{Conn: c, Address: address, Opened: time.Now()}, nil
}

// AwaitReaction returns nil if the upstream closes the connection or sends something within the limit. Otherwise the
// error wraps os.ErrDeadlineExceeded, or is that of the connection.
func (k *Knock) AwaitReaction(limit time.Duration) error {
	_ = k.SetReadDeadline(time.Now().Add(limit))
	if _, err := k.Read(make([]byte, 1)); err != io.EOF {
		return err
	}
	return nil
}
