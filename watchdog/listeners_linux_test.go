package watchdog

import "testing"

func FuzzParseSockets(f *testing.F) {
	f.Add([]byte("   0: 0100007F:1F90 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 4711 1\n"))
	f.Fuzz(func(t *testing.T, table []byte) {
		for _, s := range parseSockets(table) {
			if !s.address.IsValid() || s.inode == "" {
				t.Errorf("%+v", s)
			}
		}
	})
}
