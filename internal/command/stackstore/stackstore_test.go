package stackstore

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestEachStackKeepsItsOwnStore(t *testing.T) {
	// A start is "PATH DIRECTORY FUNCTIONS STORE", and keeps running with "&". An older weir has left the store "old" for the directory 1.
	for name, starts := range map[string][]string{
		"releases and a rollback":     {"current 1 f old", "current 2 f old", "2 2 f old", "current 3 f old", "current 1 f old"},
		"a link is introduced":        {"1 1 f old", "current 1 f old", "current 2 f old"},
		"a rollback without the link": {"current 1 f old", "current 2 f old", "current 3 f old", "2 2 f old", "1 1 f old", "current 4 f old"},
		"a release has a store":       {"current 1 f old", "2 2 f a", "current 2 f a", "current 3 f a", "1 1 f old", "current 4 f a"},
		"side by side":                {"current 1 f old", "current 2 f old &", "1 1 f a"},
		"two links":                   {"one 1 f old", "two 1 f old", "one 1 f old"},
		"one of two links moves":      {"test 1 f old", "live 1 f old", "test 2 f a", "live 1 f old", "live 2 f a", "test 3 f b"},
		"two known projects":          {"1 1 f old", "2 2 f a", "current 1 f old", "current 2 f a", "current 1 f old"},
		"projects share a name":       {"current 1 api,f old", "current 2 api,g a", "current 1 api,f old"},
		"functions come and go":       {"current 1 f old", "current 2 f,g,h old", "current 3 f,g,i old", "current 4 i old"},
		"another project":             {"current 1 f old", "current 2 g a", "1 1 f old", "current 1 f old"},
	} {
		root, _ := filepath.EvalSymlinks(t.TempDir())
		check := func(errs ...error) {
			t.Helper()
			if err := errors.Join(errs...); err != nil {
				t.Fatal(err)
			}
		}
		old := filepath.Join(root, "up", ProjectName(filepath.Join(root, "1", "stack.yaml")))
		check(os.MkdirAll(old, 0o700))
		names := map[string]string{old: "old"}
		for _, start := range starts {
			words := strings.Fields(start)
			path, target := filepath.Join(root, words[0]), filepath.Join(root, words[1])
			check(os.MkdirAll(target, 0o700), os.WriteFile(filepath.Join(target, "stack.yaml"), nil, 0o600))
			if path != target {
				check(os.RemoveAll(path), os.Symlink(target, path))
			}
			owner, err := newStoreOwner(filepath.Join(path, "stack.yaml"), strings.Split(words[2], ","))
			stores := readProjectStores(filepath.Dir(old))
			dir, unlock, lockErr := stores.lock(owner)
			check(err, lockErr, stores.claim(dir, owner))
			if strings.HasSuffix(start, "&") {
				t.Cleanup(unlock)
			} else {
				unlock()
			}
			if names[dir] == "" {
				names[dir] = string(rune('a' + len(names) - 1))
			}
			if names[dir] != words[3] {
				t.Errorf("%s, %q: got the store %s", name, start, names[dir])
			}
		}
	}
}

// The fixture is from a release that was started through the link current in the directory 1, and then in 2. ROOT stands for their parent.
func TestReleasedStackFileLeadsToItsStore(t *testing.T) {
	fixture, err := os.ReadFile("testdata/9f18efa.json")
	if err != nil {
		t.Fatal(err)
	}
	// Each start needs another field: the target, the former targets, and the links with the functions.
	for start, want := range map[string]bool{"2 other": true, "1 other": true, "current report": true, "current other": false} {
		root, _ := filepath.EvalSymlinks(t.TempDir())
		store := filepath.Join(root, "up", "released")
		for _, dir := range []string{"1", "2", "3", "up/released"} {
			err = errors.Join(err, os.MkdirAll(filepath.Join(root, dir), 0o700))
		}
		owner := strings.ReplaceAll(string(fixture), "ROOT", root)
		if err := errors.Join(err, os.Symlink("3", filepath.Join(root, "current")), os.WriteFile(filepath.Join(store, storeOwnerFile), []byte(owner), 0o600)); err != nil {
			t.Fatal(err)
		}
		words := strings.Fields(start)
		dir, unlock, err := Open(filepath.Dir(store), filepath.Join(root, words[0], "stack.yaml"), words[1:], slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		unlock()
		if (dir == store) != want {
			t.Errorf("%s: got the store %s", start, dir)
		}
	}
}
