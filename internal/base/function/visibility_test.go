package function

import (
	"strings"
	"testing"
)

var stranger = Caller{CallerIsStranger}

func parseVisibility(byDefault, paths string) (*Access, []InvalidSetting) {
	spec, _, invalid := Parse(marked(systemSlimFaas, map[string]string{defaultVisibilityKey: byDefault, pathVisibilityKey: paths}))
	return &spec.Access, invalid
}

func TestPrivatePaths(t *testing.T) {
	for _, c := range []struct{ byDefault, paths, private, public string }{
		{"", "", "", "/ /a/../b"},
		{" private ", "", "/ /a ?a", ""},
		{"Public", "Private:/admin", `/admin /administration /admin/x?y /ADMIN /%61dmin /%2561dmin //admin /./admin /;a/admin /\admin /%2Fadmin
			/ad%09min /adm%C4%B1n /%zz/../admin /a/%2e%2e/admin /a/..;/admin /a%2F..%2Fadmin /a\..\admin //host/admin`,
			"/ ?/admin /a/admin /a?b=/../admin //a /a;b /100%25 /a..b/..."},
		{"Public", "private : admin/", "/admin /admin/x", "/administration"},
		{"Public", "Public:/a/open, Private:/a", "/a /a/b /a//open /a%2Fopen /a/open/../b /a/open/..#", "/a/open /A/Open/x /b"},
		{"Public", "Private:/a,Public:/a/open", "/a/open", "/b"},
		{"Private", "Public:/docs,Public:/café,/other", "/ /other /docs/../x /%64ocs", "/docs /docs/a%20b /caf%C3%A9"},
	} {
		access, invalid := parseVisibility(c.byDefault, c.paths)
		if len(invalid) > 0 {
			t.Errorf("%q, %q: %v", c.byDefault, c.paths, invalid)
		}
		for want, targets := range map[bool]string{true: c.private, false: c.public} {
			for target := range strings.FieldsSeq(targets) {
				if got := access.HidesPath(stranger, target); got != want || access.HidesPath(nil, target) {
					t.Errorf("%q, %q: %s is private: %v, want %v, and only for strangers", c.byDefault, c.paths, target, got, want)
				}
			}
		}
		if got, want := access.HidesFunction(stranger), c.public == ""; got != want {
			t.Errorf("%q, %q: the function is hidden: %v, want %v", c.byDefault, c.paths, got, want)
		}
	}
}

func TestMisspelledVisibilityPublishesNothing(t *testing.T) {
	for _, c := range [][2]string{{"Privat", ""}, {"Public", "Privat:/admin"}} {
		access, invalid := parseVisibility(c[0], c[1])
		if len(invalid) != 1 || !strings.Contains(invalid[0].Consequence(), "Private") || !access.HidesPath(stranger, "/admin") {
			t.Errorf("%q: got %+v and the mistakes %v", c, access, invalid)
		}
	}
}

func FuzzPrivatePrefix(f *testing.F) {
	f.Add("admin", "/x?y")
	f.Add("a%2Fb/", "%")
	f.Fuzz(func(t *testing.T, prefix, rest string) {
		access, _ := parseVisibility("", "Private:/"+prefix)
		access.HidesPath(stranger, rest)
		isPlain := strings.Trim(prefix, "abcdefghijklmnopqrstuvwxyz/") == ""
		if isPlain && !access.HidesPath(stranger, "/"+prefix+rest) {
			t.Errorf("/%s%s is public", prefix, rest)
		}
	})
}
