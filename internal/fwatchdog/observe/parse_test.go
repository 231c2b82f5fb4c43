package observe

import (
	"bytes"
	"encoding/binary"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/host/sockdiag"
)

func FuzzClassify(f *testing.F) {
	f.Add(uint8(sockdiag.StateEstablished), uint16(1), uint32(0), uint32(5), uint32(7), bytes.Repeat([]byte{1}, 32))
	f.Fuzz(func(_ *testing.T, state uint8, peerPort uint16, unread, sinceIn, sinceOut uint32, counters []byte) {
		s := &sockdiag.TCPSocket{
			State: state, Local: netip.AddrPortFrom(pod, 80), Peer: netip.AddrPortFrom(other, peerPort),
			Unread: unread, SinceIn: time.Duration(sinceIn) * ms, SinceOut: time.Duration(sinceOut) * ms,
		}
		_, _ = binary.Decode(counters, binary.NativeEndian, &s.Counters)
		w := newWorld(1, contract.ObserverRules{})
		w.observeOpenSocket(s, epoch)
		w.observeClosedSocket(s, epoch)
	})
}

func FuzzParseRules(f *testing.F) {
	f.Add(`{"probes":[{"kind":"http","port":80,"periodSeconds":2147483647},{"kind":"new","periodSeconds":1}],"ignorePeers":["10.0.0.0/8"]}`)
	f.Add(`{"ignorePeers":[""],"ignorePorts":[1]}`)
	f.Fuzz(func(t *testing.T, text string) {
		rules, err := parseRules(text)
		if err != nil {
			return
		}
		w := newWorld(1, rules)
		w.request(second, ms, other, 80, 50)
		if r := w.run(2 * second); r.requests != 1 && !w.ignores(endpoint{other, 80}) {
			t.Errorf("these rules hide a single request")
		}
	})
}

func TestSettings(t *testing.T) {
	cfg, err := FromEnviron([]string{"WATCHDOG_OBSERVE_PORT=1", "observe_ignore_peers=::1, 10.0.0.0/8", "observe_busy_while_connected=1"})
	if err != nil || cfg.Port != 1 || cfg.Rules.IgnorePeers[0] != netip.MustParsePrefix("::1/128") || !cfg.Rules.BusyWhileConnected {
		t.Errorf("%+v, %v", cfg, err)
	}
	for _, bad := range []string{"observe_port=0", "observe_ignore_peers=::/0", "observe_ignore_ports=80,x", "observe_busy_while_connected=maybe"} {
		name, _, _ := strings.Cut(bad, "=")
		if _, err := FromEnviron([]string{bad}); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("%s: %v", bad, err)
		}
	}
}
