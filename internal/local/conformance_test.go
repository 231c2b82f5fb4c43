package local

import (
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/providertest"
)

// conformanceFixture is a fixture whose stack file is written and read again at each change.
type conformanceFixture struct {
	*fixture
	functions       map[string]providertest.Function
	urlFunctions    map[string]bool
	initialReplicas map[function.Ref]int // set when Run has started
	opened          bool
	initialWrites   map[function.Ref]int // number of writes by Make
}

func (s *conformanceFixture) stackText() string {
	if len(s.functions)+len(s.urlFunctions) == 0 {
		return "functions: {}\n"
	}
	var b strings.Builder
	b.WriteString("functions:\n")
	for _, name := range slices.Sorted(maps.Keys(s.functions)) {
		fmt.Fprintf(&b, "  %s:\n    fprocess: cat\n    labels:\n", name)
		for key, value := range s.functions[name].Settings {
			fmt.Fprintf(&b, "      %s: %q\n", key, value)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(s.urlFunctions)) {
		fmt.Fprintf(&b, "  %s:\n    url: http://127.0.0.1:9\n", name)
	}
	return strings.TrimSuffix(b.String(), "    labels:\n") // or the file would seem to be cut off
}

func (s *conformanceFixture) reload(t *testing.T) {
	t.Helper()
	s.write(s.stackText())
	if s.opened {
		if err := s.Reload(); err != nil {
			t.Fatal(err)
		}
	}
}

// startedProvider is a Provider that also starts the initial replicas.
type startedProvider struct {
	*Provider
	fixture *conformanceFixture
}

func (p startedProvider) Run(ctx context.Context, f *fleet.Fleet) error {
	if len(p.fixture.initialReplicas) > 0 {
		go func() {
			<-f.Synced()
			for ref, n := range p.fixture.initialReplicas {
				_ = p.Scale(ctx, ref, n, "")
			}
		}()
	}
	return p.Provider.Run(ctx, f)
}

var replicasMessage = regexp.MustCompile(`msg=replicas function=(\S+) from=(\d+) to=(\d+)`)

func (s *conformanceFixture) writes(of function.Ref) (all []providertest.Write) {
	for _, m := range replicasMessage.FindAllStringSubmatch(s.log.String(), -1) {
		if m[1] == of.String() {
			from, _ := strconv.Atoi(m[2])
			to, _ := strconv.Atoi(m[3])
			all = append(all, providertest.Write{Old: from, New: to})
		}
	}
	return all[s.initialWrites[of]:]
}

//test:slow
func TestConformance(t *testing.T) {
	providertest.Run(t, func(t *testing.T) providertest.Subject {
		f := &conformanceFixture{
			fixture: newFixture(t, "functions:\n"), functions: map[string]providertest.Function{}, urlFunctions: map[string]bool{},
			initialReplicas: map[function.Ref]int{}, initialWrites: map[function.Ref]int{},
		}
		t.Cleanup(f.checkNothingLeft)
		return providertest.Subject{
			Namespace: "default",
			New: func(t *testing.T) providertest.Provider {
				p, err := New(f.config())
				if err != nil {
					t.Fatal(err)
				}
				f.Provider, f.opened = p, true
				return startedProvider{p, f}
			},
			Make: func(t *testing.T, fn providertest.Function) {
				f.functions[fn.Name] = fn
				f.reload(t)
				switch {
				case fn.Replicas == 0:
				case !f.opened:
					f.initialReplicas[ref(fn.Name)] = fn.Replicas
				default:
					if err := f.Scale(t.Context(), ref(fn.Name), fn.Replicas, ""); err != nil {
						t.Fatal(err)
					}
				}
				if fn.Replicas > 0 {
					f.initialWrites[ref(fn.Name)]++
				}
			},
			Writes: func(t *testing.T, of function.Ref) []providertest.Write { return f.writes(of) },
			Remove: func(t *testing.T, of function.Ref) {
				delete(f.functions, of.Name)
				f.reload(t)
			},
			ReplaceSettings: func(t *testing.T, of function.Ref, settings map[string]string) {
				f.functions[of.Name] = providertest.Function{Name: of.Name, Settings: settings}
				f.reload(t)
			},
			Resize: func(t *testing.T, of function.Ref, n int) {
				if err := f.Scale(t.Context(), of, n, ""); err != nil {
					t.Fatal(err)
				}
			},
			Running: func(t *testing.T, of function.Ref) int { return len(f.watchdogPIDs(of.Name)) },
			Restart: func(t *testing.T, of function.Ref, pod string) {
				for _, pid := range f.watchdogPIDs(of.Name) {
					if strings.Contains(processInfo(pid), "/"+pod+".") {
						_ = unix.Kill(pid, unix.SIGKILL)
					}
				}
			},
			MakeFixed: func(t *testing.T, name string) {
				f.urlFunctions[name] = true
				f.reload(t)
			},
			WaitTimeout: waitTimeout,
		}
	})
}
