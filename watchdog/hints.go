package watchdog

import (
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	psprocess "github.com/shirou/gopsutil/v3/process"

	"github.com/weir-run/weir/internal/contract"
)

// Log lines for handlers that run in the wrong mode or listen at the wrong address.

// startHint explains why the handler is not ready. err is that of the last attempt to connect.
func (w *Watchdog) startHint(err error) string {
	if w.portFinder == nil {
		return fmt.Sprintf("%v (upstream_url=%s)%s", err, w.cfg.UpstreamURL, w.upstreamHint())
	}
	if ports := w.portFinder.describe(0); ports != "" {
		return fmt.Sprintf(contract.LogListensOnly+"%s; to use one of these, set upstream_url=http://HOST:PORT. %s", ports, w.ownPortsHint())
	}
	return fmt.Sprintf("found no TCP port of the handler%s. %s", w.upstreamHint(), w.ownPortsHint())
}

// ownPortsHint is for handlers that do not start because they need one of the watchdog's ports.
func (w *Watchdog) ownPortsHint() string {
	if w.cfg.replica { // weir has chosen the watchdog's ports
		return "It should listen on $PORT, or on a port that no other program uses"
	}
	return fmt.Sprintf("It cannot listen on %d or %d, because fwatchdog does. If its address is already in use, let it listen on $PORT or any other port, "+
		"or move fwatchdog: set port (now %[1]d, where callers connect) or metrics_port (now %[2]d)", w.Port(), w.MetricsPort())
}

// upstreamHint says where the handler listens, as it does not listen at upstream_url.
func (w *Watchdog) upstreamHint() string {
	if w.child == nil {
		return ""
	}
	root := w.child.Pid()
	if w.ownsProcess() { // includes background processes whose parent has exited
		root = os.Getpid()
	}
	found := listening(root)
	if len(found) == 0 {
		return "; the handler does not listen anywhere yet"
	}
	return "; " + contract.LogListensElsewhere + strings.Join(found, " or ")
}

// hintInterval limits how often processes are examined.
const hintInterval = 10 * time.Second

// modeHint returns a function that examines the process of a request that takes long. If it
// listens on a port, it is probably an HTTP server, which needs mode=http. This is logged once.
func (w *Watchdog) modeHint() func(pid int) {
	var mu sync.Mutex
	var last time.Time
	logged := false
	return func(pid int) {
		if !mu.TryLock() {
			return
		}
		defer mu.Unlock()
		if logged || time.Since(last) < hintInterval {
			return
		}
		last = time.Now()
		if found := listening(pid); len(found) > 0 {
			logged = true
			w.log.printf("the process of a request that takes long listens at %s: if it is an HTTP server, set mode=http and upstream_url=%s",
				strings.Join(found, ", "), found[0])
		}
	}
}

// listening returns the addresses at which the process root and its descendants listen, in
// the form of upstream_url. It ignores this process.
func listening(root int) (found []string) {
	all, err := psprocess.Processes()
	if err != nil {
		return nil
	}
	children := map[int32][]*psprocess.Process{}
	var tree []*psprocess.Process
	for _, p := range all {
		if int(p.Pid) == root {
			tree = append(tree, p)
		} else if parent, err := p.Ppid(); err == nil {
			children[parent] = append(children[parent], p)
		}
	}
	for i := 0; i < len(tree); i++ {
		tree = append(tree, children[tree[i].Pid]...)
		if int(tree[i].Pid) == os.Getpid() {
			continue
		}
		sockets, _ := tree[i].Connections() // fails if the process belongs to another user
		for _, s := range sockets {
			switch {
			case s.Status == "LISTEN":
				found = append(found, "http://"+net.JoinHostPort(reachable(s.Laddr.IP), strconv.Itoa(int(s.Laddr.Port))))
			case s.Family == syscall.AF_UNIX && strings.HasPrefix(s.Laddr.IP, "/"):
				found = append(found, "unix://"+s.Laddr.IP)
			}
		}
	}
	slices.Sort(found)
	return slices.Compact(found)
}

// reachable returns the address to connect to if a server listens at ip.
func reachable(ip string) string {
	if addr := net.ParseIP(ip); addr != nil && addr.IsUnspecified() {
		return "127.0.0.1"
	}
	return ip
}
