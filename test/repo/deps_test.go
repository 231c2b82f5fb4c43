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

// layers lists all packages. A package may import only packages of lower layers, and packages
// of other modules only if their path has one of the given prefixes. All packages may import
// the standard library and golang.org/x/sys.
var layers = map[string]struct {
	layer   int
	modules []string
}{
	"":                                        {6, nil},
	"cmd/weir":                                {8, []string{"golang.org/x/crypto/x509roots/"}},
	"internal/command/cli":                    {7, []string{"github.com/spf13/", "github.com/openfaas/faas-provider/", "sigs.k8s.io/yaml"}},
	"internal/command/server":                 {6, []string{"github.com/prometheus/client_golang/"}},
	"internal/command/tracing":                {0, []string{"go.opentelemetry.io/otel", "go.opentelemetry.io/contrib/propagators/b3", "github.com/go-logr/logr/funcr", "golang.org/x/time/rate"}},
	"cmd/fwatchdog":                           {6, nil},
	"internal/fwatchdog":                      {4, nil},
	"internal/command/client":                 {4, []string{"github.com/openfaas/faas-provider/logs", "golang.org/x/sync/errgroup"}},
	"internal/dashboard":                      {5, nil},
	"internal/local/build":                    {4, []string{"go.yaml.in/yaml", "github.com/moby/buildkit/frontend/dockerfile/"}},
	"internal/kube":                           {5, []string{"k8s.io/", "github.com/openfaas/faas-provider/", "golang.org/x/sync/errgroup"}},
	"internal/local":                          {4, []string{"github.com/openfaas/faas-provider/logs", "go.yaml.in/yaml", "sigs.k8s.io/yaml"}},
	"internal/scale/providertest":             {4, nil},
	"internal/scale/queue/jetstream":          {4, []string{"github.com/nats-io/", "github.com/minio/highwayhash"}},
	"internal/scale/queue/queuetest":          {4, nil},
	"watchdog":                                {3, []string{"github.com/prometheus/client_golang/", "github.com/openfaas/faas-middleware/", "github.com/shirou/gopsutil/v3/"}},
	"internal/command/api":                    {4, []string{"github.com/openfaas/faas-provider/"}},
	"internal/scale/gateway":                  {3, []string{"github.com/prometheus/client_golang/", "go.opentelemetry.io/otel/"}},
	"internal/scale/dispatch":                 {2, []string{"github.com/prometheus/client_golang/"}},
	"internal/scale/autoscaler":               {3, []string{"github.com/prometheus/client_golang/", "github.com/prometheus/common/"}},
	"internal/scale/queue":                    {2, []string{"github.com/prometheus/client_golang/"}},
	"internal/kube/manifest":                  {4, []string{"k8s.io/", "github.com/openfaas/faas-provider/"}},
	"internal/fwatchdog/observe":              {0, nil},
	"internal/local/stack":                    {1, []string{"go.yaml.in/yaml", "github.com/drone/envsubst"}},
	"internal/kube/inject":                    {1, []string{"go.yaml.in/yaml"}},
	"internal/scale/fleet":                    {1, nil},
	"internal/http/proxy":                     {1, nil},
	"limiter/guard":                           {1, nil},
	"internal/fwatchdog/activity":             {1, nil},
	"internal/host/diskfile":                  {-1, nil},
	"internal/fwatchdog/hibernate":            {1, nil},
	"internal/fwatchdog/handler":              {2, nil},
	"internal/fwatchdog/parent":               {0, nil},
	"internal/host/proctable":                 {-1, []string{"github.com/shirou/gopsutil/v3/"}},
	"internal/fwatchdog/fork":                 {2, nil},
	"internal/fwatchdog/turns":                {1, nil},
	"internal/host/resource":                  {0, []string{"github.com/shirou/gopsutil/v3/"}},
	"internal/host/process":                   {0, nil},
	"internal/scale/logmerge":                 {0, []string{"github.com/openfaas/faas-provider/logs"}},
	"internal/base/logs":                      {0, nil},
	"internal/http/httpserver":                {0, nil},
	"internal/http/httpserver/httpservertest": {1, nil},
	"internal/http/requestbody":               {0, nil},
	"limiter":                                 {0, nil},
	"health":                                  {0, nil},
	"internal/base/function":                  {-1, nil},
	"internal/base/contract":                  {-2, nil},
	"internal/base/buildinfo":                 {-1, nil},
	"internal/http/grpccall":                  {-1, nil},
	"internal/http/http1":                     {-1, nil},
	"internal/kube/portname":                  {-1, nil},
	"internal/kube/volume":                    {-1, nil},
	"internal/kube/kubeservice":               {-1, nil},
	"internal/base/yamlerror":                 {-1, nil},
	"internal/base/quantity":                  {-2, nil},
	"internal/local/templates":                {-1, nil},
	"internal/http/socket":                    {-1, nil},
	"internal/base/spelling":                  {-3, nil},
	"internal/base/suggest":                   {-2, nil},
	"internal/base/wait":                      {-2, nil},
	"internal/base/settings":                  {-1, []string{"github.com/kelseyhightower/envconfig"}},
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
	"google.golang.org/protobuf":           "used by client_golang",
	"github.com/openfaas/faas-middleware":  "JWT, the Limiter interface",
	"github.com/golang-jwt/jwt/v5":         "used by faas-middleware",
	"github.com/rakutentech/jwk-go":        "used by faas-middleware",
	"golang.org/x/crypto":                  "used by jwk-go",
	"github.com/shirou/gopsutil/v3":        "reads the machine's memory, disk usage, and the CPU time and the sockets of the handler's processes",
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

func TestImportsFollowLayers(t *testing.T) {
	for _, p := range listPackages(t, module+"/...") {
		rel, _ := inModule(p.ImportPath)
		if isTool(rel) {
			continue
		}
		rule, known := layers[rel]
		if !known {
			t.Errorf("package %s is missing in layers", rel)
			continue
		}
		for _, imported := range p.Imports {
			if to, ours := inModule(imported); ours {
				if isTool(to) && !strings.HasSuffix(rel, "test") { // packages such as queuetest only serve tests
					t.Errorf("%s imports %s outside of its tests", rel, to)
				} else if layers[to].layer >= rule.layer {
					t.Errorf("%s imports %s, which is not in a lower layer", rel, to)
				}
				continue
			}
			first, _, _ := strings.Cut(imported, "/")
			if !strings.Contains(first, ".") || strings.HasPrefix(imported, "golang.org/x/sys/") {
				continue
			}
			if !slices.ContainsFunc(rule.modules, func(prefix string) bool { return strings.HasPrefix(imported, prefix) }) {
				t.Errorf("%s imports %s, which layers does not allow", rel, imported)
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

// TestSingleImporters: only two packages import the libraries of Kubernetes, and one those of
// NATS.
func TestSingleImporters(t *testing.T) {
	importers := map[string][]string{
		"k8s.io/":             {"internal/kube", "internal/kube/manifest"},
		"github.com/nats-io/": {"internal/scale/queue/jetstream"},
	}
	for _, p := range listPackages(t, module+"/...") {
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
