package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
)

// storeOwnerFile has the storeOwner in the directory of a store. Those of older versions have none.
const storeOwnerFile = "stack.json"

// storeOwner describes a stack at the start of weir up.
type storeOwner struct {
	// Path is the absolute path of the stack file as it was given. In Target, the links to its directory are resolved.
	Path      string   `json:"path"`
	Target    string   `json:"target"`
	Functions []string `json:"functions"`
}

func newStoreOwner(file string, functions []string) (storeOwner, error) {
	path, err := filepath.Abs(file)
	if err != nil {
		return storeOwner{}, err
	}
	dir, err := filepath.EvalSymlinks(filepath.Dir(path))
	return storeOwner{path, filepath.Join(dir, filepath.Base(path)), functions}, err
}

// usesLink reports whether the path has a link, and still exists.
func (o storeOwner) usesLink() bool {
	_, err := os.Stat(o.Path)
	return o.Path != o.Target && !errors.Is(err, fs.ErrNotExist)
}

// mayBeReleaseOf is false for stacks that have no function in common.
func (o storeOwner) mayBeReleaseOf(other storeOwner) bool {
	isShared := func(name string) bool { return slices.Contains(other.Functions, name) }
	return len(o.Functions) == 0 || len(other.Functions) == 0 || slices.ContainsFunc(o.Functions, isShared)
}

// projectStores are the stores of weir up. A store is named after its first Target, and never moves.
type projectStores struct {
	parent string
	owners map[string]storeOwner // by directory; zero if a store has none
}

func readProjectStores(parent string) projectStores {
	s := projectStores{parent, map[string]storeOwner{}}
	entries, _ := os.ReadDir(parent) // locking a store reports the error
	for _, e := range entries {
		dir := filepath.Join(parent, e.Name())
		var owner storeOwner
		if text, err := os.ReadFile(filepath.Join(dir, storeOwnerFile)); err == nil {
			_ = json.Unmarshal(text, &owner) // a damaged file counts as none
		}
		s.owners[dir] = owner
	}
	return s
}

// Reasons why a store belongs to a stack, from the weakest to the strongest.
const (
	matchNone     = iota
	matchSameFile // once through a link, and once directly. Two links are two deployments, such as staging and production.
	matchOldStore
	matchNextRelease
	matchExact
)

func (s projectStores) match(dir string, stack storeOwner) int {
	switch owner := s.owners[dir]; {
	case owner.Path == stack.Path && owner.Target == stack.Target:
		return matchExact
	case owner.Path == stack.Path && stack.mayBeReleaseOf(owner):
		return matchNextRelease
	case owner.Path == "" && filepath.Base(dir) == projectName(stack.Target):
		return matchOldStore
	case owner.Target == stack.Target && !(owner.usesLink() && stack.usesLink()):
		return matchSameFile
	}
	return matchNone
}

// choose returns the directory of a stack's store, which may not exist yet.
func (s projectStores) choose(stack storeOwner) (chosen string) {
	first := filepath.Join(s.parent, projectName(stack.Target))
	chosen = first
	for n := 2; s.owners[chosen].Path != ""; n++ {
		chosen = fmt.Sprintf("%s-%d", first, n)
	}
	best := matchNone
	for _, dir := range slices.Sorted(maps.Keys(s.owners)) {
		if match := s.match(dir, stack); match > best {
			chosen, best = dir, match
		}
	}
	return chosen
}

// claim records the owner of a locked store. A link keeps its store when the same file is started directly.
func (s projectStores) claim(dir string, stack storeOwner) error {
	if owner := s.owners[dir]; owner.Path != stack.Path && owner.usesLink() {
		return nil
	}
	path := filepath.Join(dir, storeOwnerFile)
	f, err := os.OpenFile(path+".new", os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	if err := errors.Join(json.NewEncoder(f).Encode(stack), f.Sync(), f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), path)
}

// logOthers says where else the user's calls may be, at the first start with a path or release.
func (s projectStores) logOthers(log *slog.Logger, chosen string, stack storeOwner) {
	if s.match(chosen, stack) == matchExact {
		return
	}
	for dir, owner := range s.owners {
		related := owner.Path == stack.Path || s.match(dir, stack) != matchNone
		if related && dir != chosen {
			log.Warn("this stack file has also had another store, whose asynchronous calls do not run now; to run them, name it in WEIR_DATA_DIR", "store", chosen, "other", dir)
		}
	}
	if _, exists := s.owners[chosen]; !exists && len(s.owners) > 0 {
		log.Info("this stack file gets a new store, without the asynchronous calls of other paths; if the project has moved, name its old store in WEIR_DATA_DIR", "file", stack.Path, "stores", s.parent)
	}
}
