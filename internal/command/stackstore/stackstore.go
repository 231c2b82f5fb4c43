// Package stackstore chooses the directory in which weir up stores the asynchronous calls of a stack file.
//
// Each stack file gets a store of its own, so that projects do not run each other's calls. A deployment that moves a link such as
// current to its next release changes the file's real path, and must still find its queued calls. Each store therefore records in
// stack.json which stack file has used it, and through which links.
package stackstore

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/google/renameio/v2"

	"github.com/weir-run/weir/internal/command/server"
)

// storeOwnerFile has the storeOwner in the directory of a store. Those of older versions have none. It is a released format,
// whose first version has no field for a version. testdata/9f18efa.json must stay readable.
const storeOwnerFile = "stack.json"

// Open chooses and locks the store of a stack file among those in parent. functions are the names of its functions.
func Open(parent, file string, functions []string, log *slog.Logger) (dir string, unlock func(), err error) {
	owner, err := newStoreOwner(file, functions)
	if err != nil {
		return "", nil, err
	}
	stores := readProjectStores(parent)
	dir, unlock, err = stores.lock(owner)
	if err != nil {
		return "", nil, fmt.Errorf("%s: %w", dir, err)
	}
	stores.logOthers(log, dir, owner)
	if err := stores.claim(dir, owner); err != nil {
		log.Warn("the store of asynchronous calls cannot record its stack file, so weir may not find it after a link has moved: name it in WEIR_DATA_DIR", "store", dir, "error", err)
	}
	return dir, unlock, nil
}

// ProjectName returns a name for the directories of the stack file with an absolute path.
func ProjectName(path string) string {
	return fmt.Sprintf("%s-%.6x", filepath.Base(filepath.Dir(path)), sha256.Sum256([]byte(path)))
}

// storeOwner describes a stack at the start of weir up.
type storeOwner struct {
	// Path is the absolute path of the stack file as it was given. In Target, the links to its directory are resolved.
	Path      string    `json:"path"`
	Target    string    `json:"target"`
	Functions []string  `json:"functions"`
	Started   time.Time `json:"started"`
	// Former are the earlier Targets of the store. Links has the last start by each Path that has a link.
	Former []string             `json:"former,omitempty"`
	Links  map[string]time.Time `json:"links,omitempty"`
}

func newStoreOwner(file string, functions []string) (storeOwner, error) {
	path, err := filepath.Abs(file)
	if err != nil {
		return storeOwner{}, err
	}
	target, err := resolveDirOf(path)
	return storeOwner{Path: path, Target: target, Functions: functions, Started: time.Now()}, err
}

func resolveDirOf(path string) (string, error) {
	dir, err := filepath.EvalSymlinks(filepath.Dir(path))
	return filepath.Join(dir, filepath.Base(path)), err
}

// mayBeReleaseOf reports whether most functions of the smaller stack are in both. Two projects easily share a name such as api.
func (o storeOwner) mayBeReleaseOf(other storeOwner) bool {
	shared := 0
	for _, name := range o.Functions {
		if slices.Contains(other.Functions, name) {
			shared++
		}
	}
	smaller := min(len(o.Functions), len(other.Functions))
	return smaller == 0 || 2*shared > smaller
}

// projectStores are the stores of weir up. A store is named after its first Target, and never moves.
// It follows a moved link, unless the new directory has a store or mostly other functions, or another link has stayed behind.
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

// Reasons why a store belongs to a stack, from the weakest to the strongest. None depends on the stack's Path, so that all
// paths to a file lead to the same calls.
const (
	matchNone = iota
	matchNextRelease
	matchFormerRelease
	matchSameFile
	matchOldStore
)

func (s projectStores) match(dir string, stack storeOwner) int {
	switch owner := s.owners[dir]; {
	case owner.Path == "" && filepath.Base(dir) == ProjectName(stack.Target):
		return matchOldStore
	case owner.Target == stack.Target:
		return matchSameFile
	case slices.Contains(owner.Former, stack.Target):
		return matchFormerRelease
	case stack.mayBeReleaseOf(owner) && s.linksHaveMoved(dir, stack.Target):
		return matchNextRelease
	}
	return matchNone
}

// linksHaveMoved reports whether a link of a store leads to target, and none has stayed behind.
func (s projectStores) linksHaveMoved(dir, target string) (moved bool) {
	owner := s.owners[dir]
	for link := range owner.Links {
		present, err := resolveDirOf(link)
		if err != nil || s.lastStoreOf(link) != dir {
			continue
		}
		if present == owner.Target {
			return false
		}
		moved = moved || present == target
	}
	return moved
}

func (s projectStores) lastStoreOf(link string) (last string) {
	for dir, owner := range s.owners {
		if owner.Links[link].After(s.owners[last].Links[link]) {
			last = dir
		}
	}
	return last
}

// lock chooses and locks the store of a stack. Two releases that run side by side get one each.
func (s projectStores) lock(stack storeOwner) (dir string, unlock func(), err error) {
	dir = s.unclaimedDir(stack)
	best := matchNone
	latestFirst := func(a, b string) int { return s.owners[b].Started.Compare(s.owners[a].Started) }
	for _, candidate := range slices.SortedFunc(maps.Keys(s.owners), latestFirst) {
		if match := s.match(candidate, stack); match > best {
			dir, best = candidate, match
		}
	}
	unlock, err = server.LockDir(dir)
	if err != nil && best < matchSameFile {
		dir = s.unclaimedDir(stack)
		unlock, err = server.LockDir(dir)
	}
	return dir, unlock, err
}

func (s projectStores) unclaimedDir(stack storeOwner) string {
	first := filepath.Join(s.parent, ProjectName(stack.Target))
	dir := first
	for n := 2; s.owners[dir].Path != ""; n++ {
		dir = fmt.Sprintf("%s-%d", first, n)
	}
	return dir
}

// claim records the owner of a locked store. It forgets releases that were deleted.
func (s projectStores) claim(dir string, stack storeOwner) error {
	previous := s.owners[dir]
	for _, target := range append([]string{previous.Target}, previous.Former...) {
		if _, err := os.Stat(target); err == nil && target != stack.Target {
			stack.Former = append(stack.Former, target)
		}
	}
	stack.Links = map[string]time.Time{}
	maps.Copy(stack.Links, previous.Links)
	if stack.Path != stack.Target {
		stack.Links[stack.Path] = stack.Started
	}
	text, err := json.Marshal(stack)
	if err != nil {
		return err
	}
	return renameio.WriteFile(filepath.Join(dir, storeOwnerFile), text, 0o600, renameio.WithTempDir(dir))
}

// logOthers says where else the user's calls may be, unless the start is like the last one.
func (s projectStores) logOthers(log *slog.Logger, chosen string, stack storeOwner) {
	for dir := range s.owners {
		related := dir == s.lastStoreOf(stack.Path)
		if s.owners[chosen].Target != stack.Target && s.match(dir, stack) != matchNone {
			related = true
		}
		if related && dir != chosen {
			log.Warn("this stack file has also had another store, whose asynchronous calls do not run now; to run them, name it in WEIR_DATA_DIR", "store", chosen, "other", dir)
		}
	}
	if s.match(chosen, stack) == matchNextRelease {
		log.Info("a link has moved, so this release takes over the asynchronous calls of the last one; if it is another project, give it its own WEIR_DATA_DIR", "last", s.owners[chosen].Target)
	}
	if _, exists := s.owners[chosen]; !exists && len(s.owners) > 0 {
		log.Info("this stack file gets a new store, without the asynchronous calls of other paths; if the project has moved, name its old store in WEIR_DATA_DIR", "file", stack.Path, "stores", s.parent)
	}
}
