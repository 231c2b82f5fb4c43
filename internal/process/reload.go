package process

import (
	"os"
	"slices"
	"syscall"
)

// signalServer sends sig to the server that c is or has started, and not to its workers: for
// them, a signal that reloads the server is often fatal. If no process listens, the group gets it.
func (r *Reaper) signalServer(c *Child, sig syscall.Signal) {
	all := allProcesses()
	t := serverTree{sig: sig, listening: listeningSockets(), children: map[int][]proc{}}
	for _, p := range all {
		t.children[p.parent] = append(t.children[p.parent], p)
	}
	var receivers []proc
	add := func(isRoot func(proc) bool) {
		for _, p := range all {
			if isRoot(p) {
				receivers = append(receivers, t.receivers(p)...)
			}
		}
	}
	if c.Signal(0) == nil { // the tops of the group: the child, and processes that have lost their parent
		group := slices.DeleteFunc(slices.Clone(all), func(p proc) bool { return p.group != c.pid })
		add(func(p proc) bool { return p.pid == c.pid })
		if len(receivers) == 0 {
			add(func(p proc) bool { return p.group == c.pid && !containsPid(group, p.parent) })
		}
	}
	if len(receivers) == 0 && r.orphans { // a daemon
		add(func(p proc) bool { return p.parent == os.Getpid() })
	}
	if len(receivers) == 0 {
		_ = c.Signal(sig) // fails if the group has exited
	}
	for _, p := range receivers {
		_ = syscall.Kill(p.pid, sig)
	}
}

// serverTree finds the processes that a signal is meant for.
type serverTree struct {
	sig       syscall.Signal
	listening sockets
	children  map[int][]proc
}

// receivers returns the topmost processes that listen, among p and its descendants. Their
// ancestors get the signal only if they handle it: it would kill a wrapper such as "sh -c".
func (t serverTree) receivers(p proc) (found []proc) {
	if p.listens(t.listening) {
		return []proc{p}
	}
	for _, child := range t.children[p.pid] {
		found = append(found, t.receivers(child)...)
	}
	switch {
	case len(found) == 0 || !p.catches(t.sig):
		return found
	case p.program() == "bash" && p.catches(syscall.SIGXCPU):
		return found // with a trap for EXIT, bash catches all fatal signals, and then exits
	case !p.isShell() && (len(found) > 1 || found[0].forked):
		return []proc{p} // a master whose workers open their own sockets
	}
	return append(found, p)
}
