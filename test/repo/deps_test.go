package repo_test

import (
	"encoding/json"
	"errors"
	"io"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/weir-run/weir"

// groups has the rule for each folder of internal/: the other folders that its packages may import, and the prefixes
// of other modules. All may import the standard library and golang.org/x/sys. docs/internals/architecture.md has the picture.
var groups = map[string]struct{ folders, modules string }{
	"command": {"kube local scale fwatchdog http host base",
		"github.com/spf13/ github.com/schollz/progressbar/ github.com/openfaas/faas-provider/ github.com/prometheus/client_golang/ go.opentelemetry.io/ github.com/go-logr/ golang.org/x/ sigs.k8s.io/yaml github.com/google/renameio/"},
	"kube": {"scale fwatchdog http host base", "k8s.io/ github.com/openfaas/faas-provider/ go.yaml.in/yaml golang.org/x/sync/"},
	"local": {"scale fwatchdog http host base",
		"github.com/openfaas/faas-provider/logs go.yaml.in/yaml sigs.k8s.io/yaml github.com/drone/envsubst golang.org/x/text/ github.com/moby/buildkit/frontend/dockerfile/ github.com/shirou/gopsutil/v3/disk github.com/fsnotify/fsnotify github.com/git-pkgs/gitignore github.com/distribution/reference github.com/google/renameio/"},
	"scale": {"http host base",
		"github.com/prometheus/ go.opentelemetry.io/otel/ github.com/openfaas/faas-provider/logs github.com/nats-io/ github.com/minio/highwayhash golang.org/x/sync/ golang.org/x/time/rate github.com/google/renameio/ github.com/shirou/gopsutil/v3/disk"},
	"fwatchdog": {"http host base", "github.com/prometheus/client_golang/ github.com/openfaas/faas-middleware/ github.com/shirou/gopsutil/v3/"},
	"http":      {"base", ""},
	"host":      {"base", "github.com/shirou/gopsutil/v3/"},
	"base":      {"", "github.com/kelseyhightower/envconfig"},
}

// groupOf returns the group of a directory. The public packages belong to fwatchdog.
func groupOf(directory string) string {
	if directory == "" || strings.HasPrefix(directory, "cmd/") || directory == "internal/dashboard" {
		return "command"
	}
	if below, ok := strings.CutPrefix(directory, "internal/"); ok {
		return strings.Split(below, "/")[0]
	}
	return "fwatchdog"
}

// tools are the directories with tests, benchmarks and examples. They may import every
// package, but only they and *_test.go files may import them.
var tools = []string{"bench", "testdata", "templates", "test"}

func isTool(rel string) bool { return slices.Contains(tools, strings.Split(rel, "/")[0]) }

// watchdogModules lists the modules that fwatchdog may contain, with the reason. There should
// be few, because users run fwatchdog as PID 1 of their containers.
var watchdogModules = map[string]string{
	"github.com/kelseyhightower/envconfig": "reads the settings",
	"github.com/prometheus/client_golang":  "metrics",
	"github.com/prometheus/client_model":   "used by client_golang",
	"github.com/prometheus/common":         "used by client_golang",
	"github.com/prometheus/procfs":         "used by client_golang",
	"github.com/beorn7/perks":              "used by client_golang",
	"github.com/cespare/xxhash/v2":         "used by client_golang",
	"github.com/munnerz/goautoneg":         "used by client_golang",
	"github.com/pandatix/go-abnf":          "used by prometheus/common",
	"google.golang.org/protobuf":           "used by client_golang",
	"github.com/openfaas/faas-middleware":  "JWT, the Limiter interface",
	"github.com/golang-jwt/jwt/v5":         "used by faas-middleware",
	"github.com/rakutentech/jwk-go":        "used by faas-middleware",
	"golang.org/x/crypto":                  "used by jwk-go",
	"github.com/shirou/gopsutil/v3":        "reads the CPU time and the sockets of the handler's processes",
	"github.com/tklauser/go-sysconf":       "used by gopsutil",
	"github.com/tklauser/numcpus":          "used by gopsutil",
	"golang.org/x/sys":                     "system calls",
}

// goPackage is a package as described by go list.
type goPackage struct {
	ImportPath string
	Standard   bool
	Imports    []string
	Module     *struct{ Path string }
}

func listPackages(t *testing.T, args ...string) []goPackage {
	t.Helper()
	out, err := exec.Command("go", append([]string{"list", "-json=ImportPath,Standard,Imports,Module"}, args...)...).Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	var all []goPackage
	for decoder := json.NewDecoder(strings.NewReader(string(out))); ; {
		var p goPackage
		if err := decoder.Decode(&p); errors.Is(err, io.EOF) {
			return all
		} else if err != nil {
			t.Fatal(err)
		}
		all = append(all, p)
	}
}

// inModule returns the directory of a package of this module. ok is false for other packages.
func inModule(path string) (directory string, ok bool) {
	if path == module {
		return "", true
	}
	return strings.CutPrefix(path, module+"/")
}

func TestImportsPointDown(t *testing.T) {
	for _, p := range listPackages(t, root+"/...") {
		rel, _ := inModule(p.ImportPath)
		if isTool(rel) {
			continue
		}
		rule, known := groups[groupOf(rel)]
		if !known {
			t.Errorf("package %s is in none of the groups", rel)
			continue
		}
		for _, imported := range p.Imports {
			if to, ours := inModule(imported); ours {
				if isTool(to) && !strings.HasSuffix(rel, "test") { // packages such as queuetest only serve tests
					t.Errorf("%s imports %s outside of its tests", rel, to)
				} else if !isTool(to) && groupOf(to) != groupOf(rel) && !slices.Contains(strings.Fields(rule.folders), groupOf(to)) {
					t.Errorf("%s imports %s, which the rule of its group does not allow", rel, to)
				}
				continue
			}
			first, _, _ := strings.Cut(imported, "/")
			if !strings.Contains(first, ".") || strings.HasPrefix(imported, "golang.org/x/sys/") {
				continue
			}
			if !slices.ContainsFunc(strings.Fields(rule.modules), func(prefix string) bool { return strings.HasPrefix(imported, prefix) }) {
				t.Errorf("%s imports %s, which the rule of its group does not allow", rel, imported)
			}
		}
	}
}

func TestWatchdogModules(t *testing.T) {
	t.Run("root", func(t *testing.T) { checkWatchdogModules(t, module) })
	t.Run("cmd", func(t *testing.T) { checkWatchdogModules(t, module+"/cmd/fwatchdog") })
}

func checkWatchdogModules(t *testing.T, program string) {
	contained := map[string]bool{}
	for _, p := range listPackages(t, "-deps", program) {
		rel, ours := inModule(p.ImportPath)
		isEntry := p.ImportPath == program || rel == "internal/command/fwatchdog"
		if ours && !isEntry && !slices.Contains([]string{"fwatchdog", "http", "host", "base"}, groupOf(rel)) {
			t.Errorf("fwatchdog contains %s, which belongs to weir", rel)
		}
		if p.Standard || p.Module == nil || p.Module.Path == module {
			continue
		}
		contained[p.Module.Path] = true
		if _, allowed := watchdogModules[p.Module.Path]; !allowed {
			t.Errorf("fwatchdog contains %s of %s, which is not in watchdogModules", p.ImportPath, p.Module.Path)
		}
	}
	for path := range watchdogModules {
		if !contained[path] {
			t.Errorf("watchdogModules contains %s, but fwatchdog does not", path)
		}
	}
}

// TestSingleImporters: only the listed packages import the libraries of Kubernetes and of NATS.
func TestSingleImporters(t *testing.T) {
	importers := map[string][]string{
		"k8s.io/": {
			"internal/kube", "internal/kube/client", "internal/kube/deploy", "internal/kube/leases", "internal/kube/manifest",
			"internal/kube/peers", "internal/kube/pods", "internal/kube/pods/podtest", "internal/kube/services",
		},
		"github.com/nats-io/": {
			"internal/scale/queue/jetstream", "internal/scale/queue/jetstream/embedded",
			"internal/scale/queue/jetstream/natserr", "internal/scale/queue/jetstream/natsfile",
		},
		// The client in package jetstream works with any server.
		"github.com/nats-io/nats-server/": {"internal/scale/queue/jetstream/embedded", "internal/scale/queue/jetstream/natsfile"},
	}
	for _, p := range listPackages(t, root+"/...") {
		rel, _ := inModule(p.ImportPath)
		for prefix, allowed := range importers {
			for _, imported := range p.Imports {
				if strings.HasPrefix(imported, prefix) && !slices.Contains(allowed, rel) {
					t.Errorf("%s imports %s: only %q may do that", rel, imported, allowed)
				}
			}
		}
	}
}

// TestDispatchHasNoHTTP: status codes, headers and responses belong to package gateway.
func TestDispatchHasNoHTTP(t *testing.T) {
	if slices.Contains(listPackages(t, module+"/internal/scale/dispatch")[0].Imports, "net/http") {
		t.Error("internal/scale/dispatch imports net/http")
	}
}

// TestPartsOfTheQueueDoNotImportIt: each package below internal/scale/queue can be understood without the engine that uses it.
func TestPartsOfTheQueueDoNotImportIt(t *testing.T) {
	const engine = module + "/internal/scale/queue"
	for _, p := range listPackages(t, root+"/internal/scale/queue/...") {
		if slices.Contains(p.Imports, engine) {
			t.Errorf("%s imports %s outside of its tests", p.ImportPath, engine)
		}
	}
}

// TestPolicyHasNoIO: the autoscaler's policy only calculates, so that tests and the simulator need neither pods nor a clock.
func TestPolicyHasNoIO(t *testing.T) {
	const policy, format = module + "/internal/scale/autoscaler/policy", module + "/internal/scale/autoscaler/format"
	allowed := []string{"cmp", "fmt", "math", "slices", "strconv", "strings", "time", format, module + "/internal/base/order",
		module + "/internal/base/contract", module + "/internal/base/function"} // the names of settings, and the Spec
	for _, p := range listPackages(t, policy, format) {
		for _, imported := range p.Imports {
			if !slices.Contains(allowed, imported) {
				t.Errorf("%s imports %s, which is not known to be free of I/O", p.ImportPath, imported)
			}
		}
	}
}
