package handler

import (
	"context"
	"errors"
	"net"
	"os"
	"syscall"
	"time"

	"github.com/weir-run/weir/internal/http/proxy"
)

// gunicorn, uWSGI and puma open their port before they load the application, and the kernel completes connections for
// them. So a server has started only when it has accepted one. Nearly all show that at once, by their reaction to a proxy.Knock.
// For the others, the kernel tells it. Where it does not, as on macOS or for a remote server, an invalid request does.

const (
	// knockWait is how long one attempt waits for a reaction.
	knockWait = 200 * time.Millisecond
	// silentKnockPatience is how long a knock gets no reaction before the invalid request replaces it.
	silentKnockPatience = 3 * time.Second
	// Some servers reset a connection instead of closing it. So does the kernel if one exits while it loads, but not
	// resetsOfStartedServer times in a row, each within knockWait.
	resetsOfStartedServer = 3
)

var errLoading = errors.New("the server's port is open, but it has accepted no connection yet")

// acceptCheck follows one start. It has one connection at a time, because each stays in the server's backlog until that has loaded.
type acceptCheck struct {
	proxy *proxy.Proxy
	// confirmListener must allow each connection.
	confirmListener func(context.Context) error
	// isAccepted asks the kernel.
	isAccepted func(net.Conn) (bool, error)

	knock        *proxy.Knock // nil between connections
	hasRequest   bool         // knock has sent the invalid request
	hasConnected bool         // the port has been open
	resets       int          // in a row
}

// await returns nil once the server has accepted a connection, errLoading after knockWait, or the error of the connection.
func (a *acceptCheck) await(ctx context.Context) error {
	if _, address := a.proxy.Address(); a.knock == nil || a.knock.Address != address {
		if err := a.connect(ctx, a.proxy.Knock); err != nil {
			return err
		}
	}
	err := a.knock.AwaitReaction(knockWait)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		a.resets = 0
		return a.examineSilence(ctx)
	}
	a.close()
	if errors.Is(err, syscall.ECONNRESET) {
		a.resets++
		if a.resets == resetsOfStartedServer {
			return nil
		}
	}
	return err
}

// examineSilence returns nil if the server has accepted the knock, although it has not reacted.
func (a *acceptCheck) examineSilence(ctx context.Context) error {
	accepted, err := a.isAccepted(a.knock.Conn)
	if accepted {
		return nil
	}
	if err != nil && !a.hasRequest && time.Since(a.knock.Opened) >= silentKnockPatience {
		if err := a.connect(ctx, a.proxy.KnockWithInvalidRequest); err != nil {
			return err
		}
		a.hasRequest = true
	}
	return errLoading
}

func (a *acceptCheck) connect(ctx context.Context, knock func(context.Context) (*proxy.Knock, error)) (err error) {
	a.close()
	if err = a.confirmListener(ctx); err == nil {
		a.knock, err = knock(ctx)
	}
	if err != nil {
		a.resets = 0
		return err
	}
	a.hasConnected = true
	return nil
}

func (a *acceptCheck) close() {
	if a.knock != nil {
		_ = a.knock.Close()
	}
	a.knock, a.hasRequest = nil, false
}
