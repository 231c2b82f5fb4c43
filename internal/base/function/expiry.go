package function

import (
	"context"
	"errors"
)

// ErrExpired means that a reduction was not written, because the load may have changed since it was decided.
var ErrExpired = errors.New("the decision has expired")

type expiryKey struct{}

// WithExpiry returns a context for a reduction of replicas that must not be sent once expired returns true.
// Unlike a deadline, it does not cancel a write that was sent, whose outcome would then be unknown.
func WithExpiry(ctx context.Context, expired func() bool) context.Context {
	return context.WithValue(ctx, expiryKey{}, expired)
}

// CheckExpiry returns ErrExpired if the reduction of ctx must no longer be sent.
func CheckExpiry(ctx context.Context) error {
	if expired, ok := ctx.Value(expiryKey{}).(func() bool); ok && expired() {
		return ErrExpired
	}
	return nil
}
