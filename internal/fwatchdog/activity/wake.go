package activity

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/host/proctable"
	"github.com/weir-run/weir/internal/host/sockdiag"
)

const (
	// lockPollInterval is how often the machine's locks are read for a handler that holds a lock.
	lockPollInterval = 5 * time.Second
	// tcpHealthCheckGrace is how long a health check may take to close its connection. It delays the wake-up for a client.
	tcpHealthCheckGrace = 20 * time.Millisecond
)

// WakeWatcher finds those who wait for a handler whose processes do not run: whoever used it when the pause began, and
// whoever arrives afterwards. Call HasWaitingClient before the pause, and Watch once it has begun. One goroutine at a time may
// use it.
type WakeWatcher struct {
	WatchedHandler
	// OnlyUnanswered means that a client which is merely connected does not end the pause.
	OnlyUnanswered bool

	abandoned map[listenAddress]int // the messages that were in the queues of the listeners before the pause
	mailboxes []socket              // those that were empty before the pause
	processes []proctable.Process
	kernel    sockdiag.Client
	sockets   *sockets
	arrivals  map[uint32]int // at the beginning, by inode, of the listeners, datagram sockets and connections of external peers
	connected bool           // there are such connections or datagram sockets, which cost more to look at

	rings chan struct{}
	stop  func() // nil if the kernel does not ring, so that each tick must look

	locksRead time.Time

	reason string
	told   bool // Wait has returned the reason
	err    error
}

// HasWaitingClient reports whether a client would wake the handler at once.
func (k *WakeWatcher) HasWaitingClient() bool {
	k.readSockets()
	k.abandoned = k.sockets.queuedConnections()
	k.mailboxes = k.sockets.drainedDatagramSockets()
	k.rings = make(chan struct{}, 1)
	return k.waitingClientReason() != ""
}

func (k *WakeWatcher) readSockets() {
	k.processes = k.Processes()
	k.sockets = socketsOf(k.processes, k.Listeners)
	k.err = k.sockets.read(&k.kernel, false)
}

// queuedConnections counts the connections with a message that the handler has not accepted.
func (s *sockets) queuedConnections() (countByListener map[listenAddress]int) {
	count := map[listenAddress]int{}
	for _, c := range s.connections {
		if c.inode == 0 && c.asked && c.from != peerHandler {
			count[c.listenAddress]++
		}
	}
	return count
}

// waitingClientReason returns the reason to end a pause at its beginning, or "".
func (k *WakeWatcher) waitingClientReason() (reason string) {
	queued := k.sockets.queuedConnections()
	for _, c := range k.sockets.connections {
		switch {
		case c.isClient() && (c.unanswered || !k.OnlyUnanswered),
			c.from == peerExternal && c.recent && !c.spoken, // it may wait for a greeting
			queued[c.listenAddress] > k.abandoned[c.listenAddress]:
			return c.wakeReason()
		}
	}
	return ""
}

func (d listenAddress) wakeReason() string {
	if d.datagram {
		return "a datagram to its " + d.String()
	}
	return "a connection to its " + d.String()
}

// Watch looks at the handler, which must not run until Close.
func (k *WakeWatcher) Watch() {
	k.arrivals = map[uint32]int{}
	k.readSockets()
	k.reason = k.waitingClientReason()
	k.Locks.update(k.processes)
	if path := k.Locks.fileInTransaction(); path != "" {
		k.reason = fmt.Sprintf("its transaction on %q", path)
	}
	watched := append(k.sockets.externallyReachable(), k.mailboxes...)
	k.connected = len(watched) > len(k.sockets.listeners)
	for _, s := range watched {
		k.arrivals[s.inode] = s.arrivals
	}
	k.stop = notifyOnArrival(k.sockets.handler, watched, k.notify)
}

// externallyReachable returns the sockets at which something can arrive from others.
func (s *sockets) externallyReachable() (all []socket) {
	for _, c := range s.connections {
		if c.from == peerExternal && c.inode != 0 {
			all = append(all, c.socket)
		}
	}
	return append(all, s.listeners...)
}

func (k *WakeWatcher) notify() {
	select {
	case k.rings <- struct{}{}:
	default:
	}
}

// TickInterval is the interval of the ticks for Wait. Ticks are most of what a sleeper costs, so they are rarer if
// no client waits for them.
func (k *WakeWatcher) TickInterval() time.Duration {
	if k.stop == nil {
		return time.Second
	}
	return 2 * time.Second
}

// Close releases what Watch has needed.
func (k *WakeWatcher) Close() {
	if k.stop != nil {
		k.stop()
	}
}

// Wait returns why the handler must run, in words that can follow "for". It returns "" after a value from tick, or
// when done is closed. After an error, nobody can wake the handler. If the handler could not wake for a reason, the next
// call returns only one that still holds.
func (k *WakeWatcher) Wait(done <-chan struct{}, tick <-chan time.Time) (reason string, err error) {
	if k.told {
		k.resetBaseline()
	}
	defer func() { k.told = reason != "" }()
	for k.reason == "" && k.err == nil {
		select {
		case <-k.rings:
			k.reason, k.err = k.checkNewTraffic()
		case <-tick:
			if k.stop == nil {
				k.reason, k.err = k.checkNewTraffic()
			}
			k.reason = cmp.Or(k.reason, k.lockWaiterReason())
			return k.reason, k.err
		case <-done:
			return "", nil
		}
	}
	return k.reason, k.err
}

// resetBaseline forgets the clients that have left. If they have filled a queue, new ones could not be noticed, so the
// reason stays.
func (k *WakeWatcher) resetBaseline() {
	k.readSockets()
	if slices.ContainsFunc(k.sockets.listeners, func(l socket) bool { return l.full }) {
		return
	}
	k.abandoned = k.sockets.queuedConnections()
	k.Close()
	k.Watch()
}

func (k *WakeWatcher) checkNewTraffic() (reason string, err error) {
	err = k.sockets.read(&k.kernel, !k.connected)
	if k.newTrafficReason() == "" {
		return "", err
	}
	time.Sleep(tcpHealthCheckGrace)
	err = k.sockets.read(&k.kernel, false)
	return k.newTrafficReason(), err
}

// newTrafficReason returns the reason to wake if a socket has more arrivals than at the beginning.
func (k *WakeWatcher) newTrafficReason() (reason string) {
	all := slices.Concat(k.sockets.listeners, k.sockets.mailboxes)
	for _, c := range k.sockets.connections {
		all = append(all, c.socket)
	}
	for _, s := range all {
		if before, watched := k.arrivals[s.inode]; watched && s.arrivals > before {
			return s.wakeReason()
		}
	}
	return ""
}

func (k *WakeWatcher) lockWaiterReason() (reason string) {
	if time.Since(k.locksRead) < lockPollInterval {
		return ""
	}
	k.locksRead = time.Now()
	if path := k.Locks.contendedFile(k.processes); path != "" {
		return fmt.Sprintf("a program that waits for its lock on %q", path)
	}
	return ""
}
