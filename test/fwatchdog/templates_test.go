package fwatchdog_test

import (
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// template is a directory of templates/.
type template struct {
	name string
	// needs are the programs without which its functions cannot run here.
	needs []string
	// echoes: the example returns the body of a POST; greets: a GET returns a
	// greeting with the path.
	echoes, greets bool
	// prepare changes the build context, if it is set.
	prepare func(t testing.TB, context string)
	// more are tests with other handlers, if it is set.
	more func(t *testing.T, i *image)
}

var templates = []template{
	{name: "python3-http", needs: []string{"python3"}, echoes: true, greets: true, more: pythonHandlers},
	{name: "node", needs: []string{"node", "npm"}, echoes: true, greets: true, more: nodeHandlers},
	{name: "golang-http", needs: []string{"go"}, echoes: true, greets: true},
	{name: "golang-inproc", needs: []string{"go"}, echoes: true, greets: true, prepare: useThisModule},
	{name: "bash-streaming", needs: []string{"sh"}, echoes: true, greets: true, more: shellHandlers},
	{name: "dockerfile", needs: []string{"cat"}, echoes: true},
	{name: "static"},
}

// useThisModule makes a Go template import weir from this repository.
func useThisModule(t testing.TB, context string) {
	t.Helper()
	cmd := exec.Command("go", "mod", "edit", "-replace", "github.com/weir-run/weir="+programtest.File("."))
	cmd.Dir = context
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("go mod edit: %v\n%s", err, out)
	}
	copyTree(t, programtest.File("go.sum"), filepath.Join(context, "go.sum"))
}

// buildContext makes the directory that faas-cli passes to the builder.
func (tpl template) buildContext(t testing.TB) string {
	t.Helper()
	context := t.TempDir()
	if tpl.name == "dockerfile" { // faas-cli builds it in the directory of the function
		copyTree(t, programtest.File("templates/"+tpl.name+"/function"), context)
	} else {
		copyTree(t, programtest.File("templates/"+tpl.name), context)
	}
	if tpl.prepare != nil {
		tpl.prepare(t, context)
	}
	return context
}

// build builds the example function of the template.
func (tpl template) build(t testing.TB) *image {
	t.Helper()
	return tpl.buildFrom(t, tpl.buildContext(t))
}

func (tpl template) buildFrom(t testing.TB, context string) *image {
	t.Helper()
	for _, program := range tpl.needs {
		interpreter(t, program)
	}
	watchdog := &image{root: t.TempDir(), workdir: "/"}
	copyTree(t, fwatchdogPath(t), watchdog.path("fwatchdog"))
	copyTree(t, classicPath(t), watchdog.path("fwatchdog-classic"))
	return build(t, context, watchdog)
}

// The example function of each template works and drains.
//
//test:slow
func TestTemplateExamples(t *testing.T) {
	for _, tpl := range templates {
		t.Run(tpl.name, func(t *testing.T) {
			t.Parallel()
			function := tpl.build(t)
			w, port := function.start(t)
			if tpl.greets {
				for _, path := range []string{"/", "/a/b"} {
					wantBody(t, w.do("GET", path+"?q=1", ""), "Hello from "+path+"\n")
				}
			}
			if tpl.name == "static" {
				servesFiles(t, w)
			}
			if port != 0 {
				onlyOnLoopback(t, port)
			}
			if tpl.echoes {
				echoes(t, w)
				drains(t, w)
			}
			if tpl.more != nil {
				tpl.more(t, function)
			}
		})
	}
}

func echoes(t *testing.T, w *fwatchdog) {
	t.Helper()
	for _, body := range []string{"", "hello", numbered(1 << 20)} {
		for _, raw := range []string{rawPost("/echo", "1", body, "Content-Type: text/plain"), rawChunked("/echo", "1", body, "Content-Type: text/plain")} {
			r := w.send(raw).response()
			wantBody(t, r, body)
			if kind := r.Header.Get("Content-Type"); !strings.HasPrefix(kind, "text/plain") {
				t.Errorf("POST of %d bytes: Content-Type %q", len(body), kind)
			}
		}
	}
}

// drains checks that a request which ends after SIGTERM is answered.
func drains(t *testing.T, w *fwatchdog) {
	t.Helper()
	w.waitMetric("http_requests_in_flight", 0) // an earlier request still counts for a moment after its response
	c := w.send(rawHead("POST", "/echo", "1", "Content-Type: text/plain", "Transfer-Encoding: chunked") + "7\r\nbefore \r\n")
	w.waitMetric("http_requests_in_flight", 1)
	w.Signal(sigterm)
	w.waitListenerClosed()
	c.write("7\r\nSIGTERM\r\n0\r\n\r\n")
	wantBody(t, c.response(), "before SIGTERM")
	w.wantExit(0)
}

func servesFiles(t *testing.T, w *fwatchdog) {
	t.Helper()
	for _, c := range []struct {
		path, kind, part string
		status           int
	}{
		{"/", "text/html", "Hello from a file", 200},
		{"/style.css", "text/css", "sans-serif", 200},
		{"/missing", "", "", 404},
		{"/../template.yml", "", "", 404},
	} {
		r := w.do("GET", c.path, "")
		if r.StatusCode != c.status || !strings.Contains(r.body, c.part) || !strings.HasPrefix(r.Header.Get("Content-Type"), c.kind) {
			t.Errorf("GET %s: %d %s %.80q", c.path, r.StatusCode, r.Header.Get("Content-Type"), r.body)
		}
	}
}

// onlyOnLoopback checks that clients cannot reach the handler past fwatchdog. A
// server that listens on all addresses accepts connections to 127.0.0.2 too.
func onlyOnLoopback(t *testing.T, port int) {
	t.Helper()
	for host, want := range map[string]bool{"127.0.0.1": true, "127.0.0.2": false} {
		c, err := net.DialTimeout("tcp", net.JoinHostPort(host, strconv.Itoa(port)), programtest.WaitTimeout)
		if err == nil {
			c.Close()
		}
		if (err == nil) != want {
			t.Errorf("connection to the handler at %s: %v", host, err)
		}
	}
}

// exchange is a request and its expected response.
type exchange struct {
	method, path, body string
	contentType        string
	status             int
	response           string
	header             string // "Name: value" of the response, if it matters
}

func (e exchange) check(t *testing.T, w *fwatchdog) {
	t.Helper()
	r := w.do(e.method, e.path, e.body, "Content-Type: "+e.contentType)
	if r.StatusCode != e.status || r.body != e.response || r.err != nil {
		t.Errorf("%s %s: %d %q %v, want %d %q", e.method, e.path, r.StatusCode, r.body, r.err, e.status, e.response)
	}
	if name, value, ok := strings.Cut(e.header, ": "); ok && r.Header.Get(name) != value {
		t.Errorf("%s %s: %s is %q, want %q", e.method, e.path, name, r.Header.Get(name), value)
	}
}

const pythonHandler = `
def handle(event, context):
    case = event.path[1:]
    if case == "none":
        return None
    if case == "text":
        return "é"
    if case == "dict":
        return {"query": event.query, "type": event.headers.get("content-type"), "bytes": len(event.body)}
    if case == "made":
        return {"statusCode": 201, "headers": [("X-One", "1")], "body": [1, 2]}
    if case == "empty":
        return {"statusCode": 204, "body": "not sent"}
    if case == "split":
        return {"headers": {"X-Bad": "a\r\nX-Worse: b"}}
    raise ValueError(case)
`

func pythonHandlers(t *testing.T, i *image) {
	writeFile(t, i.path("function/handler.py"), pythonHandler)
	w, _ := i.start(t)
	const failed = "the function failed\n"
	for _, e := range []exchange{
		{"GET", "/none", "", "", 200, "", "Content-Length: 0"},
		{"GET", "/text", "", "", 200, "é", "Content-Type: text/plain; charset=utf-8"},
		{"HEAD", "/text", "", "", 200, "", "Content-Length: 2"},
		{"PATCH", "/dict?a=1&a=2&b=", "12345", "x/y", 200, `{"query": {"a": "1", "b": ""}, "type": "x/y", "bytes": 5}`, "Content-Type: application/json"},
		{"PUT", "/made", "", "", 201, "[1, 2]", "X-One: 1"},
		{"DELETE", "/empty", "", "", 204, "", ""},
		{"GET", "/split", "", "", 500, failed, "X-Worse: "},
		{"GET", "/boom", "", "", 500, failed, ""},
		{"GET", "/none", "", "", 200, "", ""},
	} {
		e.check(t, w)
	}
	w.WaitLog("ValueError: boom")
}

const nodeHandler = `
module.exports = (event, context, callback) => {
  switch (event.path.slice(1)) {
    case "returns": return Promise.resolve({ kind: typeof event.body, body: event.body, query: event.query });
    case "returnsContext": return context.status(204);
    case "callback": setTimeout(() => callback(null, "later"), 1); return;
    case "callbackFails": setTimeout(() => callback("no"), 1); return;
    case "made": return context.status(201).headers({ "X-One": "1" }).succeed([1, 2]);
    case "fails": return context.status(403).fail("not you");
    case "twice": context.succeed("first"); context.succeed("second"); return;
    case "split": return context.headers({ "X-Bad": "a\r\nX-Worse: b" }).succeed("x");
    case "splitLater": setTimeout(() => context.headers({ "X-Bad": "a\r\nb" }).succeed("x"), 1); return;
    case "rejects": return Promise.reject(new Error("boom"));
    default: throw new Error("thrown");
  }
};
`

func nodeHandlers(t *testing.T, i *image) {
	writeFile(t, i.path("function/handler.js"), nodeHandler)
	w, _ := i.start(t)
	const failed, isJSON = "the function failed\n", "application/json"
	for _, e := range []exchange{
		{"POST", "/returns?a=1", `{"n":1}`, isJSON, 200, `{"kind":"object","body":{"n":1},"query":{"a":"1"}}`, "Content-Type: application/json"},
		{"POST", "/returns", "n=1", "application/x-www-form-urlencoded", 200, `{"kind":"object","body":{"n":"1"},"query":{}}`, ""},
		{"POST", "/returns", "é", "", 200, `{"kind":"string","body":"é","query":{}}`, ""},
		{"POST", "/returns", "{", isJSON, 400, "the request's body is not JSON\n", ""},
		{"GET", "/returnsContext", "", "", 204, "", ""},
		{"GET", "/callback", "", "", 200, "later", "Content-Type: text/plain; charset=utf-8"},
		{"GET", "/callbackFails", "", "", 500, "no", ""},
		{"PUT", "/made", "", "", 201, "[1,2]", "X-One: 1"},
		{"HEAD", "/made", "", "", 201, "", "Content-Length: 5"},
		{"GET", "/fails", "", "", 403, "not you", ""},
		{"GET", "/twice", "", "", 200, "first", ""},
		{"GET", "/split", "", "", 500, failed, "X-Worse: "},
		{"GET", "/splitLater", "", "", 500, failed, ""},
		{"GET", "/rejects", "", "", 500, failed, ""},
		{"GET", "/throws", "", "", 500, failed, ""},
		{"GET", "/twice", "", "", 200, "first", ""},
	} {
		e.check(t, w)
	}
	w.WaitLog("Error: boom")
}

// The exit code of handler.sh decides about the response, through index.sh.
func shellHandlers(t *testing.T, i *image) {
	writeFile(t, i.path("function/handler.sh"), "exit 3\n")
	w, _ := i.start(t)
	if r := w.do("POST", "/", "x"); r.StatusCode != 500 {
		t.Errorf("a handler that exits with 3: %d, want 500", r.StatusCode)
	}
}

// The handlers of testdata/handlers, which readers start from, have the same routes
// and drain.
//
//test:slow
func TestSampleHandlers(t *testing.T) {
	for name, command := range map[string]func(t testing.TB) string{
		"Go": func(t testing.TB) string { return programtest.Build(t, "testdata/handlers/hello") },
		"Python": func(t testing.TB) string {
			return interpreter(t, "python3") + " " + programtest.File("testdata/handlers/python/server.py")
		},
		"Node.js": func(t testing.TB) string {
			return interpreter(t, "node") + " " + programtest.File("testdata/handlers/node/server.js")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			port := programtest.FreePort(t)
			w := start(t, "mode=http", "fprocess="+command(t), "kill_grace=10m",
				fmt.Sprint("http_port=", port), fmt.Sprint("upstream_url=http://127.0.0.1:", port)).ready()
			hello := "Hello from " + name + "\n"
			for _, e := range []exchange{
				{"GET", "/", "", "", 200, hello, "Content-Length: " + fmt.Sprint(len(hello))},
				{"GET", "/slow?ms=1", "", "", 200, hello, ""},
				{"POST", "/echo", "hello", "text/x-mine", 200, "hello", "Content-Type: text/x-mine"},
				{"POST", "/echo", "", "", 200, "", ""},
			} {
				e.check(t, w)
			}
			if r := w.do("GET", "/sse?n=3", ""); strings.Count(r.body, "\ndata: ") != 3 || r.Header.Get("Content-Type") != "text/event-stream" {
				t.Errorf("GET /sse: %s %q", r.Header.Get("Content-Type"), r.body)
			}
			if r := w.do("GET", "/env", ""); !strings.Contains(r.body, fmt.Sprintf("http_port=%d\n", port)) {
				t.Errorf("GET /env: %q", r.body)
			}
			wantStatus(t, w.do("GET", "/missing", ""), 404)
			drains(t, w)
		})
	}
}

// faas-cli and Kubernetes expect certain instructions and files of a template.
func TestTemplateFiles(t *testing.T) {
	directories, err := os.ReadDir(programtest.File("templates"))
	if err != nil {
		t.Fatal(err)
	}
	for _, directory := range directories {
		name := directory.Name()
		if !slices.ContainsFunc(templates, func(tpl template) bool { return tpl.name == name }) {
			t.Errorf("no test runs templates/%s", name)
		}
		t.Run(name, func(t *testing.T) { templateFiles(t, name) })
	}
}

func templateFiles(t *testing.T, name string) {
	dir := programtest.File("templates/" + name)
	dockerfile := filepath.Join(dir, "Dockerfile")
	if name == "dockerfile" {
		dockerfile = filepath.Join(dir, "function", "Dockerfile")
	}
	final := map[string]string{} // instructions and variables of the last stage
	for _, in := range parseDockerfile(t, dockerfile) {
		switch in.name {
		case "FROM":
			clear(final)
			if !strings.Contains(in.rest, "${") && !strings.HasPrefix(in.rest, "base") {
				t.Errorf("FROM %s: the base image is not a build argument", in.rest)
			}
		case "ENV":
			variable, value, _ := strings.Cut(in.rest, "=")
			final[variable] = strings.Trim(value, `"`)
		default:
			final[in.name] = in.rest
		}
	}
	for instruction, want := range map[string]string{
		"EXPOSE":      "8080",
		"CMD":         `["fwatchdog"]`,
		"HEALTHCHECK": `--interval=5s CMD [ -e /tmp/.lock ] || exit 1`,
		"STOPSIGNAL":  "SIGTERM", // not that of the base image
		"ENTRYPOINT":  "",        // OpenFaaS images start with CMD
	} {
		if final[instruction] != want {
			t.Errorf("%s is %q, want %q", instruction, final[instruction], want)
		}
	}
	if uid, err := strconv.Atoi(final["USER"]); err != nil || uid == 0 {
		t.Errorf("USER is %q, and runAsNonRoot of Kubernetes needs a number over 0", final["USER"])
	}
	yml := map[string]string{}
	text, err := os.ReadFile(filepath.Join(dir, "template.yml"))
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), ": ")
		yml[key] = value
	}
	if yml["language"] != name || yml["fprocess"] != final["fprocess"] { // faas-cli deploys with this fprocess
		t.Errorf("template.yml has language %q and fprocess %q, want %q and %q", yml["language"], yml["fprocess"], name, final["fprocess"])
	}
}

// The rest of this file builds images without a container engine: it executes a
// Dockerfile on this machine, with a directory as the root of the image. The base
// images are replaced by this machine's programs.

// instruction is a line of a Dockerfile with its continuation lines.
type instruction struct{ name, rest string }

func parseDockerfile(t testing.TB, path string) []instruction {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	var all []instruction
	var begun string
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		begun += line
		if joined, more := strings.CutSuffix(begun, `\`); more {
			begun = joined
			continue
		}
		name, rest, _ := strings.Cut(begun, " ")
		all = append(all, instruction{name, strings.TrimSpace(rest)})
		begun = ""
	}
	return all
}

type image struct {
	root, workdir  string
	env, args, cmd []string
}

// path is where a path of the image is on this machine.
func (i *image) path(p string) string {
	if !filepath.IsAbs(p) {
		p = filepath.Join(i.workdir, p)
	}
	return filepath.Join(i.root, p)
}

// build executes the Dockerfile of a directory. watchdog is the image that functions
// copy fwatchdog from.
func build(t testing.TB, context string, watchdog *image) *image {
	t.Helper()
	stages := map[string]*image{}
	var stage *image
	for _, in := range parseDockerfile(t, filepath.Join(context, "Dockerfile")) {
		if in.name == "FROM" {
			base, name, _ := strings.Cut(in.rest, " AS ")
			stage = &image{root: t.TempDir(), workdir: "/"}
			if base == "${WATCHDOG_IMAGE}" {
				stage = watchdog
			}
			stages[name] = stage
		} else if stage != nil { // else the argument of a FROM
			stage.execute(t, in, context, stages)
		}
	}
	return stage
}

func (i *image) execute(t testing.TB, in instruction, context string, stages map[string]*image) {
	t.Helper()
	switch in.name {
	case "WORKDIR":
		i.workdir = in.rest
		mkdir(t, i.path("."))
	case "ARG":
		if strings.Contains(in.rest, "=") {
			i.args = append(i.args, in.rest)
		}
	case "ENV":
		name, value, _ := strings.Cut(in.rest, "=")
		i.env = append(i.env, name+"="+strings.Trim(value, `"`))
	case "COPY":
		i.copy(t, in.rest, context, stages)
	case "RUN":
		cmd := exec.Command("sh", "-c", in.rest)
		cmd.Dir = i.path(".")
		cmd.Env = append(slices.Clone(i.args), os.Environ()...) // GOPROXY and others of this machine replace defaults
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("RUN %s: %v\n%s", in.rest, err, out)
		}
	case "CMD":
		if err := json.Unmarshal([]byte(in.rest), &i.cmd); err != nil {
			t.Fatalf("CMD %s: %v", in.rest, err)
		}
	case "USER", "EXPOSE", "HEALTHCHECK", "STOPSIGNAL": // see templateFiles
	default:
		t.Fatalf("unknown instruction %s", in.name)
	}
}

var copyFrom = regexp.MustCompile(`^--from=(\S+) `)

// copy executes COPY [--from=STAGE] SOURCE TARGET.
func (i *image) copy(t testing.TB, rest, context string, stages map[string]*image) {
	t.Helper()
	from := &image{root: context, workdir: "/"}
	if m := copyFrom.FindStringSubmatch(rest); m != nil {
		rest = rest[len(m[0]):]
		if from = stages[m[1]]; from == nil {
			t.Fatalf("COPY --from=%s: no such stage", m[1])
		}
	}
	words := strings.Fields(rest)
	if len(words) != 2 {
		t.Fatalf("COPY %s: want one source and one target", rest)
	}
	sources, err := filepath.Glob(from.path(words[0]))
	if err != nil || len(sources) == 0 {
		t.Fatalf("COPY %s: no source (%v)", rest, err)
	}
	for _, source := range sources {
		target := i.path(words[1])
		info, err := os.Stat(source)
		if err != nil {
			t.Fatal(err)
		}
		if into, err := os.Stat(target); !info.IsDir() && (strings.HasSuffix(words[1], "/") || err == nil && into.IsDir()) {
			target = filepath.Join(target, filepath.Base(source))
		}
		copyTree(t, source, target)
	}
}

// copyTree copies a file, or the content of a directory.
func copyTree(t testing.TB, source, target string) {
	t.Helper()
	info, err := os.Stat(source)
	if err != nil {
		t.Fatal(err)
	}
	if !info.IsDir() {
		mkdir(t, filepath.Dir(target))
		data, err := os.ReadFile(source)
		if err == nil {
			err = programtest.WriteFile(target, data, info.Mode().Perm())
		}
		if err != nil {
			t.Fatal(err)
		}
		return
	}
	mkdir(t, target)
	entries, err := os.ReadDir(source)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		copyTree(t, filepath.Join(source, e.Name()), filepath.Join(target, e.Name()))
	}
}

func mkdir(t testing.TB, path string) {
	t.Helper()
	if err := os.MkdirAll(path, 0o755); err != nil {
		t.Fatal(err)
	}
}

var upstream = regexp.MustCompile(`^upstream_url=http://127\.0\.0\.1:(\d+)$`)

// start runs the command of the image with its settings and waits until it is ready.
// Paths of the image are replaced by those on this machine, and the port of the
// handler by a free one, which is returned; 0 if there is none. A handler that does
// not exit on SIGTERM fails the test, because it is not killed in time.
func (i *image) start(t testing.TB) (*fwatchdog, int) {
	t.Helper()
	w, port := i.launch(t)
	return w.ready(), port
}

// launch is like start, but does not wait.
func (i *image) launch(t testing.TB) (*fwatchdog, int) {
	t.Helper()
	was, port := "", 0
	for _, e := range i.env {
		if m := upstream.FindStringSubmatch(e); m != nil {
			was, port = m[1], programtest.FreePort(t)
		}
	}
	var all []string
	for _, e := range i.env {
		name, value, _ := strings.Cut(e, "=")
		switch {
		case strings.HasPrefix(value, i.workdir+"/"):
			value = filepath.Join(i.root, value)
		case was != "" && value == was:
			value = strconv.Itoa(port)
		case name == "upstream_url":
			value = fmt.Sprint("http://127.0.0.1:", port)
		}
		all = append(all, name+"="+value)
	}
	cmd := exec.Command(i.path(filepath.Join("/usr/bin", i.cmd[0])), i.cmd[1:]...)
	cmd.Dir = i.path(".")
	return startCommand(t, cmd, append(all, "kill_grace=10m")...), port
}
