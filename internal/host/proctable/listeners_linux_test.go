package proctable

import (
	"net"
	"os"
	"slices"
	"testing"
)

func TestBothSourcesOfSocketsAgree(t *testing.T) {
	for table, address := range map[string]string{"tcp": "127.0.0.2:0", "tcp6": "[::1]:0"} {
		l, err := net.Listen("tcp", address)
		if err != nil {
			continue // no IPv6
		}
		defer l.Close()
		text, _ := os.ReadFile("/proc/net/" + table)
		parsed := parseSockets(text)
		i := slices.IndexFunc(parsed, func(s Listener) bool { return s.Address.String() == l.Addr().String() })
		if i < 0 {
			t.Fatalf("%s is not in %v", l.Addr(), parsed)
		}
		queried, err := querySockets(0)
		if err != nil {
			t.Skipf("no sock_diag: %v", err)
		}
		if !slices.Contains(queried, parsed[i]) {
			t.Errorf("%v is not in %v", parsed[i], queried)
		}
	}
}

func FuzzParseSockets(f *testing.F) {
	f.Add([]byte("   0: 0100007F:1F90 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 4711 1\n"))
	f.Fuzz(func(t *testing.T, table []byte) {
		for _, s := range parseSockets(table) {
			if !s.Address.IsValid() || s.Inode == "" {
				t.Errorf("%+v", s)
			}
		}
	})
}
