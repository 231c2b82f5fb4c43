package observe

import (
	"cmp"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/host/sockdiag"
)

const ms, second = time.Millisecond, time.Second

var (
	epoch                     = time.Unix(1e9, 0)
	pod, kubelet, other, home = netip.MustParseAddr("10.0.0.2"), netip.MustParseAddr("10.0.0.1"), netip.MustParseAddr("10.0.1.7"), netip.MustParseAddr("127.0.0.1")
)

// world plays a history of connections to a classifier, with a dump about every 500 ms.
type world struct {
	*trafficClassifier
	random  *rand.Rand
	now     time.Duration
	events  []event
	sorted  bool
	sockets map[uint64]*simulated
	cookies uint64
	pool    *simulated // of a proxy in the pod
	resets  bool       // the pod closes with SO_LINGER 0
}

type event struct {
	at time.Duration
	do func()
}

type simulated struct {
	sockdiag.TCPSocket
	w               *world
	lastIn, lastOut time.Duration
}

func newWorld(seed uint64, rules contract.ObserverRules) *world {
	w := &world{trafficClassifier: newClassifier(Config{Port: 9781}, epoch), random: rand.New(rand.NewPCG(seed, 1)), sockets: map[uint64]*simulated{}}
	w.setRules(rules, epoch)
	w.poll()
	return w
}

func (w *world) at(t time.Duration, do func()) {
	w.events, w.sorted = append(w.events, event{t, do}), false
}

func (w *world) upTo(d time.Duration) time.Duration {
	return time.Duration(w.random.Int64N(int64(d) + 1))
}

func (w *world) poll() {
	now := epoch.Add(w.now)
	w.beginSocketDump(now)
	for _, port := range []uint16{80, 81, 9781} {
		w.observeOpenSocket(&sockdiag.TCPSocket{State: sockdiag.StateListen, Local: netip.AddrPortFrom(pod, port)}, now)
	}
	for _, cookie := range slices.Sorted(maps.Keys(w.sockets)) {
		w.observeOpenSocket(w.sockets[cookie].report(), now)
	}
	w.endSocketDump(now)
}

// run plays the history up to end.
func (w *world) run(end time.Duration) trafficReport {
	for {
		if !w.sorted {
			slices.SortStableFunc(w.events, func(a, b event) int { return cmp.Compare(a.at, b.at) })
			w.sorted = true
		}
		next := w.dumped + 500*ms + time.Duration(w.dump*37%100)*ms
		switch {
		case len(w.events) > 0 && w.events[0].at <= min(next, end):
			e := w.events[0]
			w.events, w.now = w.events[1:], e.at
			e.do()
		case next <= end:
			w.now = next
			w.poll()
		default:
			w.now = end
			return w.report(epoch.Add(end), true)
		}
	}
}

func (w *world) connect(at time.Duration, peer netip.Addr, port uint16) *simulated {
	w.cookies++
	s := &simulated{w: w, lastIn: at, lastOut: at}
	s.TCPSocket = sockdiag.TCPSocket{Cookie: w.cookies, State: sockdiag.StateEstablished, Local: netip.AddrPortFrom(pod, port), Peer: netip.AddrPortFrom(peer, 40000)}
	s.AllIn = 1
	w.at(at, func() { w.sockets[s.Cookie] = s })
	return s
}

func (s *simulated) report() *sockdiag.TCPSocket {
	step := func(t time.Duration) time.Duration { return (s.w.now/(4*ms) - t/(4*ms)) * 4 * ms }
	s.SinceIn, s.SinceOut = step(s.lastIn), step(s.lastOut)
	s.SinceAck = min(s.SinceIn, s.SinceOut)
	return &s.TCPSocket
}

func (s *simulated) receive(at time.Duration, bytes uint64) *simulated {
	s.w.at(at, func() { s.In, s.DataIn, s.AllIn, s.lastIn = s.In+bytes, s.DataIn+1, s.AllIn+1, at })
	return s
}

func (s *simulated) send(at time.Duration, bytes uint64) *simulated {
	s.w.at(at, func() { s.Out, s.DataOut, s.AllIn, s.lastOut = s.Out+bytes, s.DataOut+1, s.AllIn+1, at })
	return s
}

func (s *simulated) close(at time.Duration) {
	s.w.at(at, func() {
		delete(s.w.sockets, s.Cookie)
		s.In += s.w.random.Uint64N(2) // the FIN does not always arrive
		s.State = sockdiag.StateClose
		if s.report(); s.w.resets {
			s.Peer, s.Counters, s.SinceIn = netip.AddrPortFrom(s.Peer.Addr(), 0), sockdiag.Counters{}, 0
		}
		s.w.observeClosedSocket(&s.TCPSocket, epoch.Add(at))
	})
}

// request is one request on a connection of its own.
func (w *world) request(at, takes time.Duration, peer netip.Addr, port uint16, bytes uint64) {
	w.connect(at, peer, port).receive(at, bytes).send(at+takes, 200).close(at + takes + ms)
}
