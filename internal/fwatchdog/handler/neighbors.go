package handler

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/base/settings"
	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/host/portlock"
	"github.com/weir-run/weir/internal/http/proxy"
)

const (
	// addressConflictTimeout is how long a neighbor may listen at an address that this handler has claimed. Its own fwatchdog
	// usually notices that, and stops it, much sooner.
	addressConflictTimeout = 10 * time.Second
	// addressConflictPollInterval is the interval of checks meanwhile. Each reads all processes.
	addressConflictPollInterval = 200 * time.Millisecond
)

var errListenerUnconfirmed = errors.New("the server at the handler's address may be another program")

// replicaIsolation keeps requests from the servers of other replicas on this machine. It is nil without Config.HasNeighbors.
type replicaIsolation struct {
	cfg   *Config
	claim portlock.AddressLock
	// confirmed is true once the server at the handler's address is known to be no neighbor's.
	confirmed atomic.Bool
	// fixed is the handler's address if a neighbor may want it too. A neighbor can replace a Unix socket, share a port
	// through SO_REUSEPORT, or take it while the server restarts.
	fixed atomic.Pointer[portlock.ListenerVerifier]
}

// newReplicaIsolation also returns nil without a command: such a function is meant to use another's server.
func newReplicaIsolation(cfg *Config) *replicaIsolation {
	if !cfg.HasNeighbors || len(cfg.Command) == 0 {
		return nil
	}
	n := &replicaIsolation{cfg: cfg}
	cfg.Proxy.Vet = n.verifyListener
	return n
}

// reserveAddress claims the handler's address before its start, if that is known. The error wraps portlock.ErrTaken.
func (n *replicaIsolation) reserveAddress(ctx context.Context) error {
	if n == nil || n.cfg.FindPort && n.cfg.OnlyPort == 0 {
		return nil
	}
	network, address := n.cfg.Proxy.Address()
	if n.cfg.FindPort {
		address = fmt.Sprint("localhost:", n.cfg.OnlyPort)
	}
	if err := n.claim.Reserve(ctx, portlock.Resolve(ctx, network, address)); err != nil {
		return addressTakenError(address)
	}
	return nil
}

func addressTakenError(address string) error {
	return fmt.Errorf("the handler's address %s is %w", address, portlock.ErrTaken)
}

// confirmOwnListener returns nil if a server listens at the handler's address, and is no neighbor's. An error that wraps
// portlock.ErrTaken is final.
func (n *replicaIsolation) confirmOwnListener(ctx context.Context) error {
	if n == nil {
		return nil
	}
	n.confirmed.Store(false)
	if err := n.cfg.Proxy.CheckListening(ctx); err != nil {
		return fmt.Errorf("%w: %v", proxy.ErrUnreachable, err)
	}
	network, address := n.cfg.Proxy.Address()
	resolved := portlock.Resolve(ctx, network, address)
	if err := n.claim.Lock(resolved); err != nil {
		return addressTakenError(address)
	}
	watch := &portlock.ListenerVerifier{Address: resolved}
	_, waited, err := n.awaitAddressFree(ctx, watch)
	if err != nil {
		return err
	}
	if waited {
		return errListenerUnconfirmed // the handler itself may not listen yet
	}
	if n.isFixedAddress(address) {
		n.fixed.Store(watch)
	}
	n.confirmed.Store(true)
	return nil
}

// isFixedAddress is false for a port that weir has chosen for this replica alone.
func (n *replicaIsolation) isFixedAddress(address string) bool {
	return n.cfg.OnlyPort != 0 || !strings.HasSuffix(address, ":"+settings.ParseEnviron(n.cfg.Environ)["PORT"])
}

// verifyListener is proxy.Proxy.Vet.
func (n *replicaIsolation) verifyListener(ctx context.Context) (holds func() bool, err error) {
	if !n.confirmed.Load() {
		return nil, errListenerUnconfirmed
	}
	if watch := n.fixed.Load(); watch != nil {
		holds, _, err = n.awaitAddressFree(ctx, watch)
	}
	return holds, err
}

// awaitAddressFree is watch.Check that waits until no neighbor listens.
func (n *replicaIsolation) awaitAddressFree(ctx context.Context, watch *portlock.ListenerVerifier) (holds func() bool, waited bool, err error) {
	for deadline := time.Now().Add(addressConflictTimeout); ; waited = true {
		holds, err = watch.Check()
		if err == nil {
			return holds, waited, nil
		}
		if time.Now().After(deadline) {
			_, address := n.cfg.Proxy.Address()
			return nil, true, addressTakenError(address)
		}
		if err := wait.Sleep(ctx, addressConflictPollInterval); err != nil {
			return nil, true, err
		}
	}
}

// release is for a handler whose processes have ended.
func (n *replicaIsolation) release() {
	if n != nil {
		n.confirmed.Store(false)
		n.fixed.Store(nil)
		n.claim.Release()
	}
}
