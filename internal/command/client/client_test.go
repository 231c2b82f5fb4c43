package client

import (
	"net/netip"
	"os"
	"strings"
	"testing"
)

func TestParseURL(t *testing.T) {
	for text, want := range map[string]string{
		"8081": "http://localhost:8081", ":8081": "http://localhost:8081", "127.0.0.1:80/": "http://127.0.0.1:80", "[::1]:1": "http://[::1]:1",
		"weir.example": "https://weir.example", "http://me:secret@weir.example/a/": "http://weir.example/a",
		"": "", "tcp://weir.example:8080": "", "http://": "", "http://weir.example?x": "", "http://me:secret@a b": "",
	} {
		u, err := ParseURL(text)
		if (err != nil) != (want == "") || err == nil && New(u, nil).URL != want || err != nil && strings.Contains(err.Error(), "secret") {
			t.Errorf("%q: got %v, %v, want %q", text, u, err, want)
		}
	}
}

func FuzzParseURL(f *testing.F) {
	f.Add("http://me:secret@localhost:8080/weir/")
	f.Add(":8080")
	f.Fuzz(func(t *testing.T, text string) {
		u, err := ParseURL(text)
		if err != nil {
			return
		}
		if again, err := ParseURL(New(u, nil).URL); err == nil && (again.Host != u.Host || again.User != nil) {
			t.Errorf("%q: %v became %v", text, u, again)
		}
	})
}

func TestInstanceIsAtItsOwnAddressOnly(t *testing.T) {
	for _, c := range []struct {
		listen, url string
		want        bool
	}{
		{"127.0.0.1:8080", "localhost:8080", true}, {"[::]:8080", "[::1]:8080", true}, {"127.0.0.1:80", "localhost", true},
		{"127.0.0.1:8080", "[::1]:8080", false}, {"127.0.0.1:8080", "localhost:8081", false}, {"[::]:8080", "http://weir.example:8080", false},
		{"127.0.0.1:8080", "localhost:8080/function/f", false}, {"127.0.0.1:8080", "http://f.localhost:8080", false}, {"192.0.2.1:8080", "localhost:8080", false},
	} {
		u, err := ParseURL(c.url)
		if err != nil || (Instance{Listen: netip.MustParseAddrPort(c.listen)}).MatchesURL(u) != c.want {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestInstancesOfOtherNetworksAreIgnored(t *testing.T) {
	dir := t.TempDir()
	remove, err := Instance{Listen: netip.MustParseAddrPort("127.0.0.1:1")}.Register(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer remove()
	if all, _ := Instances(dir, dir); len(all) != 1 {
		t.Fatal(all)
	}
	files, _ := instanceFiles(dir)
	if err := os.WriteFile(files[0], []byte(`{"listen":"127.0.0.1:1","network":"a container"}`), 0o600); err != nil {
		t.Fatal(err)
	}
	if all, _ := Instances(dir); len(all) != 0 {
		t.Error(all)
	}
}
