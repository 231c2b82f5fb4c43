package e2e

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

var update = flag.Bool("update", false, "update the golden files")

const (
	goldenFaasCLI = "testdata/faas-cli"
	// Placeholders in the golden files for values that differ between runs.
	gatewayMark     = "gateway.example"
	namespaceMark   = "NAMESPACE"
	credentialsMark = "Basic CREDENTIALS"
)

// credentials are those of the tests' releases, as faas-cli sends them.
var credentials = "Basic " + base64.StdEncoding.EncodeToString([]byte("admin:"+password))

// A cliCommand is a command of faas-cli with its expected output.
type cliCommand struct {
	golden string // file with its requests; empty if it sends none
	args   []string
	stdin  string
	want   []string
	fails  bool
}

// commands are the commands whose requests the golden files contain. NAMESPACE
// stands for the release's namespace.
var commands = []cliCommand{
	{golden: "login", args: []string{"login", "--username", "admin", "--password-stdin"}, stdin: password, want: []string{"credentials saved"}},
	{golden: "list", args: []string{"list"}, want: []string{"Function", "Invocations", "Replicas", "figlet"}},
	{golden: "list-verbose", args: []string{"list", "--verbose", "--namespace", namespaceMark}, want: []string{"Image", "figlet", "echo:" + imageTag, "CreatedAt"}},
	{golden: "describe", args: []string{"describe", "figlet"}, want: []string{"figlet", "Ready", "/function/figlet", "faas_function: figlet", "echo:" + imageTag}},
	{golden: "describe-unknown", args: []string{"describe", "nobody"}, want: []string{"o such function: nobody"}, fails: true},
	{golden: "invoke", args: []string{"invoke", "figlet"}, stdin: "hello", want: []string{"hello"}},
	{golden: "invoke-put", args: []string{"invoke", "figlet", "--namespace", namespaceMark, "--method", "PUT", "--query", "ms=1", "--header", "X-Of=weir", "--content-type", "text/csv"}, stdin: "a,b", want: []string{"a,b"}},
	{golden: "namespaces", args: []string{"namespaces"}, want: []string{namespaceMark}},
	{golden: "version", args: []string{"version", "--warn-update=false"}, want: []string{"kubernetes", "weir"}},
	{golden: "secret-create", args: []string{"secret", "create", "api-key", "--from-literal", "first"}, want: []string{"Created: 202"}},
	{golden: "secret-update", args: []string{"secret", "update", "api-key", "--from-literal", "second"}, want: []string{"Updated: 202"}},
	{golden: "secret-list", args: []string{"secret", "list"}, want: []string{"api-key"}},
	{golden: "deploy", args: []string{"deploy", "--image", "weir/echo:" + imageTag, "--name", "another", "--secret", "api-key"}, want: []string{"Deployed. 202", "/function/another"}},
	{golden: "invoke-deployed", args: []string{"invoke", "another"}, stdin: "hello", want: []string{"hello"}},
	{golden: "deploy-again", args: []string{"deploy", "--image", "weir/echo:" + imageTag, "--name", "another", "--label", "a=b"}, want: []string{"Deployed. 202"}},
	{golden: "logs", args: []string{"logs", "figlet", "--tail=false"}, want: []string{"Version:"}},
	{golden: "remove", args: []string{"remove", "another"}, want: []string{"Removing old function"}},
	{golden: "secret-remove", args: []string{"secret", "remove", "api-key"}, want: []string{"OK"}},
	{args: []string{"logout"}, want: []string{"credentials removed"}},
}

// faasCLIFunction deploys the function that the commands use; it returns the
// request's body.
func faasCLIFunction(t *testing.T, r *release) *function {
	t.Helper()
	f := r.deploy(t, functionSpec{Name: "figlet", Labels: map[string]string{"faas_function": "figlet",
		"com.openfaas.scale.zero": "true", "com.openfaas.scale.zero-duration": "1h"},
		Annotations: map[string]string{"topic": "banner"}})
	f.waitUntilZero(t)
	// describe reports Ready only for a function that serves.
	if resp, text := do(t, http.MethodGet, r.instances(t, 2)[0].url+f.path(), nil); resp.StatusCode != http.StatusOK {
		t.Fatalf("%s %s", resp.Status, text)
	}
	f.waitForReplicas(t, 1)
	return f
}

// faasCLIRelease is a release that may deploy functions.
func faasCLIRelease(t *testing.T) *release {
	t.Helper()
	c := requireCluster(t)
	if c.dir == "" {
		t.Skip("the golden files name images that only the tests' own node has")
	}
	if sharedFaasCLIRelease == nil {
		sharedFaasCLIRelease = c.install(t, "faas-cli", "deploy.enabled=true").share()
	} else {
		sharedFaasCLIRelease.saveLogsOnFailure(t)
	}
	return sharedFaasCLIRelease
}

var sharedFaasCLIRelease *release

// useLocalImage prevents that the node, which has no registry, pulls the image of a function that
// faas-cli has created. It waits for the new pod, because requests fail at once while the first one cannot start.
func useLocalImage(t *testing.T, r *release, name string) {
	t.Helper()
	r.c.k(t, "-n", r.namespace, "patch", "deployment", name, "--type=json", "-p",
		`[{"op":"add","path":"/spec/template/spec/containers/0/imagePullPolicy","value":"Never"}]`)
	r.c.k(t, "-n", r.namespace, "rollout", "status", "deployment", name, "--timeout", waitTimeout.String())
}

// OpenFaaS's faas-cli can deploy, list, describe, invoke and remove functions, manage secrets
// and read logs. Its requests must equal the golden files.
func TestFaasCLI(t *testing.T) {
	r := faasCLIRelease(t)
	cli, err := program("faas-cli")
	if err != nil {
		t.Skip(err)
	}
	faasCLIFunction(t, r)
	proxy := startRecordingProxy(t, r.instances(t, 2)[0].url)
	home := t.TempDir()
	for _, s := range commands {
		args := append(slices.Clone(s.args), "--gateway", proxy.URL)
		for i := range args {
			args[i] = strings.ReplaceAll(args[i], namespaceMark, r.namespace)
		}
		cmd := exec.CommandContext(t.Context(), cli, args...)
		cmd.Env = []string{"HOME=" + home, "OPENFAAS_CONFIG=" + home, "PATH=" + os.Getenv("PATH")}
		cmd.Dir, cmd.Stdin = home, strings.NewReader(s.stdin)
		out, err := cmd.CombinedOutput()
		if (err != nil) != s.fails {
			// Some commands exit with 0 even if they fail.
			var exit *exec.ExitError
			if !s.fails || err != nil && !errors.As(err, &exit) {
				t.Errorf("faas-cli %v: %v\n%s", args, err, out)
			}
		}
		for _, want := range s.want {
			if want = strings.ReplaceAll(want, namespaceMark, r.namespace); !strings.Contains(string(out), want) {
				t.Errorf("faas-cli %v does not print %q:\n%s", args, want, out)
			}
		}
		if s.golden == "deploy" {
			useLocalImage(t, r, "another")
		}
		if sent := proxy.takeRequests(r.namespace); s.golden != "" {
			compare(t, s.golden, sent)
		} else if sent != "" {
			t.Errorf("faas-cli %v sends\n%s", args, sent)
		}
	}
}

// The requests of faas-cli get the expected responses, even where faas-cli is
// not installed.
func TestFaasCLIReplayed(t *testing.T) {
	r := faasCLIRelease(t)
	faasCLIFunction(t, r)
	w := r.instances(t, 2)[0]
	for _, s := range commands {
		if s.golden == "" {
			continue
		}
		for _, req := range readRequests(t, s.golden, w.url, r.namespace) {
			resp, err := http.DefaultTransport.RoundTrip(req)
			if err != nil {
				t.Fatal(err)
			}
			body, err := io.ReadAll(resp.Body)
			resp.Body.Close()
			if err != nil {
				t.Fatal(err)
			}
			if err := checkResponse(s, r.namespace, req, resp, body); err != nil {
				t.Errorf("%s: %s %s: %s: %v\n%s", s.golden, req.Method, req.URL.Path, resp.Status, err, body)
			}
		}
		if s.golden == "deploy" {
			useLocalImage(t, r, "another")
		}
	}
	// Without credentials, faas-cli must get 401 to tell its user to log in.
	for _, req := range readRequests(t, "list", w.url, r.namespace) {
		req.Header.Del("Authorization")
		resp, err := http.DefaultTransport.RoundTrip(req)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != http.StatusUnauthorized {
			t.Errorf("list without credentials: %s", resp.Status)
		}
	}
}

// functionStatus contains the fields that faas-cli reads.
type functionStatus struct {
	Name, Image, Namespace, EnvProcess string
	InvocationCount                    float64
	Replicas, AvailableReplicas        uint64
	Labels, Annotations                *map[string]string
	EnvVars                            map[string]string
	Constraints, Secrets               []string
	Limits, Requests                   *struct{ Memory, CPU string }
	CreatedAt                          time.Time
}

func (s functionStatus) check(namespace string) error {
	if s.Name != "figlet" || s.Namespace != namespace || !strings.HasSuffix(s.Image, "echo:"+imageTag) || s.CreatedAt.IsZero() ||
		s.Replicas != 1 || s.AvailableReplicas != 1 || s.InvocationCount < 1 {
		return fmt.Errorf("figlet is %+v", s)
	}
	if s.Labels == nil || (*s.Labels)["faas_function"] != "figlet" || s.Annotations == nil || (*s.Annotations)["topic"] != "banner" {
		return fmt.Errorf("figlet has labels %v and annotations %v", s.Labels, s.Annotations)
	}
	return nil
}

// checkResponse returns an error if a response is not what faas-cli expects.
func checkResponse(s cliCommand, namespace string, req *http.Request, resp *http.Response, body []byte) error {
	status := func(want int) error {
		if resp.StatusCode != want {
			return fmt.Errorf("want %d", want)
		}
		return nil
	}
	what := s.golden
	if req.Method == http.MethodGet && req.URL.Path == "/system/functions" {
		what = "list" // other commands also send it
	}
	switch what {
	case "list":
		var all []functionStatus
		if err := errors.Join(status(200), json.Unmarshal(body, &all)); err != nil {
			return err
		}
		i := slices.IndexFunc(all, func(f functionStatus) bool { return f.Name == "figlet" })
		if i < 0 {
			return errors.New("no figlet")
		}
		return all[i].check(namespace)
	case "describe":
		var one functionStatus
		if err := errors.Join(status(200), json.Unmarshal(body, &one)); err != nil {
			return err
		}
		return one.check(namespace)
	case "describe-unknown":
		return status(404)
	case "invoke", "invoke-put", "invoke-deployed":
		if err := status(200); err != nil {
			return err
		}
		if string(body) != s.stdin || resp.Header.Get("X-Call-Id") == "" {
			return fmt.Errorf("want %q and an X-Call-Id: %v", s.stdin, resp.Header)
		}
	case "namespaces":
		var all []string
		if err := errors.Join(status(200), json.Unmarshal(body, &all)); err != nil {
			return err
		}
		if !slices.Equal(all, []string{namespace}) {
			return fmt.Errorf("want %v", []string{namespace})
		}
	case "version":
		var info struct {
			Provider struct {
				Provider, Orchestration string
				Version                 *struct{ SHA, Release string }
			}
			Version *struct{ SHA, Release string }
		}
		if err := errors.Join(status(200), json.Unmarshal(body, &info)); err != nil {
			return err
		}
		if info.Provider.Provider != "weir" || info.Provider.Orchestration != "kubernetes" || info.Version == nil || info.Version.Release != "e2e" {
			return fmt.Errorf("%+v", info)
		}
	case "deploy":
		if req.Method == http.MethodPut { // faas-cli creates the function after a 404
			return status(404)
		}
		return status(202)
	case "deploy-again", "remove", "secret-create", "secret-update", "secret-remove":
		return status(202)
	case "secret-list":
		var all []struct{ Name, Value string }
		if err := errors.Join(status(200), json.Unmarshal(body, &all)); err != nil {
			return err
		}
		if len(all) != 1 || all[0].Name != "api-key" || all[0].Value != "" {
			return errors.New("want only the name api-key")
		}
	case "logs":
		var first struct{ Name, Instance, Text string }
		if err := errors.Join(status(200), json.NewDecoder(bytes.NewReader(body)).Decode(&first)); err != nil {
			return err
		}
		if first.Name != "figlet" || first.Instance == "" || first.Text == "" {
			return fmt.Errorf("the first message is %+v", first)
		}
	default:
		return fmt.Errorf("no expected response for %s %s", req.Method, req.URL)
	}
	return nil
}

// A recordingProxy is a reverse proxy between faas-cli and weir that records requests.
type recordingProxy struct {
	*httptest.Server
	mu  sync.Mutex
	all bytes.Buffer
}

func startRecordingProxy(t *testing.T, to string) *recordingProxy {
	t.Helper()
	target, err := url.Parse(to)
	if err != nil {
		t.Fatal(err)
	}
	r := &recordingProxy{}
	forward := &httputil.ReverseProxy{Rewrite: func(p *httputil.ProxyRequest) { p.SetURL(target) }}
	r.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		body, err := io.ReadAll(req.Body)
		if err != nil {
			t.Errorf("%s %s: %v", req.Method, req.URL, err)
			return
		}
		req.Body = io.NopCloser(bytes.NewReader(body))
		text, err := httputil.DumpRequest(req, true) // including chunks
		if err != nil {
			t.Error(err)
		}
		r.mu.Lock()
		r.all.Write(text)
		if !bytes.HasSuffix(text, []byte("\n")) {
			r.all.WriteByte('\n') // the next request starts on a new line
		}
		r.mu.Unlock()
		forward.ServeHTTP(w, req)
	}))
	t.Cleanup(r.Close)
	return r
}

// takeRequests returns the requests since its last call, with placeholders for values
// that differ between runs.
func (r *recordingProxy) takeRequests(namespace string) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	text := r.all.String()
	r.all.Reset()
	return strings.NewReplacer("\r\n", "\n", strings.TrimPrefix(r.URL, "http://"), gatewayMark, namespace, namespaceMark, credentials, credentialsMark).Replace(text)
}

func compare(t *testing.T, golden, got string) {
	t.Helper()
	path := filepath.Join(goldenFaasCLI, golden+".http")
	if *update {
		if err := errors.Join(os.MkdirAll(goldenFaasCLI, 0o755), os.WriteFile(path, []byte(got), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if got != string(want) {
		t.Errorf("requests for %s:\n%s\n%s contains (update it with -update):\n%s", golden, got, path, want)
	}
}

// readRequests returns the requests of a golden file, addressed to a gateway.
func readRequests(t *testing.T, golden, gateway, namespace string) (all []*http.Request) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(goldenFaasCLI, golden+".http"))
	if err != nil {
		t.Fatal(err)
	}
	to, err := url.Parse(gateway)
	if err != nil {
		t.Fatal(err)
	}
	// Lines of a chunked body must end with CRLF.
	whole := strings.NewReplacer("\n", "\r\n", gatewayMark, to.Host, namespaceMark, namespace, credentialsMark, credentials).Replace(string(text))
	for in := bufio.NewReader(strings.NewReader(whole)); ; {
		for { // skip line ends after a body
			if next, err := in.Peek(1); err != nil || next[0] != '\r' && next[0] != '\n' {
				break
			}
			_, _ = in.ReadByte()
		}
		req, err := http.ReadRequest(in)
		if err == io.EOF {
			return all
		}
		if err != nil {
			t.Fatalf("%s: %v", golden, err)
		}
		body, err := io.ReadAll(req.Body)
		if err != nil {
			t.Fatalf("%s: %v", golden, err)
		}
		req.Body = io.NopCloser(bytes.NewReader(body))
		req.RequestURI, req.URL.Scheme, req.URL.Host = "", to.Scheme, to.Host
		all = append(all, req)
	}
}
