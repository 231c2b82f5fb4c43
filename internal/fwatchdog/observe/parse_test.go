package observe

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/base/contract"
)

func FuzzParseMessages(f *testing.F) {
	m := make([]byte, headerSize+diagSize+4+infoSize)
	native.PutUint32(m, uint32(len(m)))
	native.PutUint16(m[4:], messageByFamily)
	m[headerSize], m[headerSize+5], m[headerSize+7] = familyIPv6, 80, 1
	native.PutUint16(m[headerSize+diagSize:], 4+infoSize)
	native.PutUint16(m[headerSize+diagSize+2:], attributeInfo)
	f.Add(m)
	f.Add(m[:100])
	f.Fuzz(func(t *testing.T, b []byte) {
		w := newWorld(1, contract.ObserverRules{})
		_, _ = parseMessages(b, new(socket), func(s *socket) {
			if !s.peer.IsValid() || s.peer.Addr().Is4In6() || s.sinceIn < 0 {
				t.Errorf("invalid socket %+v", s)
			}
			w.open(s, epoch)
			w.closed(s, epoch)
		})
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
