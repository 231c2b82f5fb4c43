package containers_test

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// TestExistingImages applies the Dockerfile and the commands of the guide's second half to the images of testdata/images.
// They have real programs, and the ENTRYPOINT and CMD of popular images.
func TestExistingImages(t *testing.T) {
	useEmptyStore(t)
	t.Setenv("BUILDAH_FORMAT", "docker") // podman's own format has no HEALTHCHECK
	shell(t, programtest.File("."), guideCommand(t, "make image"))
	for _, name := range []string{"nginx", "gotenberg", "password", "site", "gosu", "supervisord", "ollama", "uvicorn"} {
		podman(t, "build", "--pull-never", "--tag="+name, "--build-context=ollama="+programtest.File("bin/ollama"),
			programtest.File("test/system/containers/testdata/images/"+name))
	}
	podman(t, "tag", "gotenberg", "docker.io/gotenberg/gotenberg:8")

	const setup = `{"setup":"done"}`
	for _, image := range []image{
		{name: "nginx", port: 80, page: "from the template", logLine: setup},
		{name: "gotenberg", port: 3000, page: "Gotenberg"},
		{name: "gosu", port: 2368, page: "user 1000", logLine: setup, saves: true},
		{name: "supervisord", port: 3000, page: "PONG", saves: true},
		// With more CPU, ollama's helper can end before fwatchdog has seen its port.
		{name: "ollama", port: 11434, page: "Ollama is running", started: "inference compute", flags: []string{"--cpus=0.1"}},
	} {
		t.Run(image.name, image.compare)
	}
	t.Run("as written", testAsWritten)
	t.Run("exposed ports", testExposedPorts)
	t.Run("limit", testReadmeLimit)
	t.Run("browser", testBrowser)
	t.Run("password", testPassword)
	t.Run("input", testInput)
	t.Run("server on 8080", testServerOn8080)
	t.Run("assigned port", testAssignedPort)
	t.Run("page for localhost", testPageForLocalhost)
	t.Run("forwarded headers", testForwardedHeaders)
}

// image is a directory of testdata/images, and what it does with and without fwatchdog.
type image struct {
	name    string
	flags   []string // of docker run
	port    int      // of its server
	started string   // is in the log once the start is over
	page    string   // at /
	logLine string   // a whole line of its output
	saves   bool     // at a stop, it writes "last write" to /data/saved
}

func (i image) compare(t *testing.T) {
	t.Run("alone", func(t *testing.T) {
		data := t.TempDir()
		startAlone(t, i.name, i.port, append(i.flags, "--volume="+data+":/data")...)
		i.check(t, data)
	})
	t.Run("with fwatchdog", func(t *testing.T) {
		data := t.TempDir()
		build(t, wrappedDockerfile(t, i.name))
		startApp(t, append(i.flags, "--volume="+data+":/data")...)
		waitStatus(t, function+"/_/ready", 200)
		podman(t, "healthcheck", "run", "app")
		if name := podman(t, "exec", "app", "cat", "/proc/1/comm"); name != "fwatchdog" {
			t.Errorf("PID 1 is %s", name)
		}
		i.check(t, data)
	})
}

// check uses the container app, and stops it. data is its volume.
func (i image) check(t *testing.T, data string) {
	programtest.Eventually(t, "the start is over", func() bool { return strings.Contains(appLog(), i.started) })
	waitStatus(t, function, 200)
	wantBody(t, get(function), i.page)

	shell(t, "", guideCommand(t, "docker stop"))
	wantExit(t, "app", 0)
	if i.logLine != "" && !strings.Contains("\n"+appLog(), "\n"+i.logLine+"\n") {
		t.Errorf("the log has no line %s", i.logLine)
	}
	if saved, err := os.ReadFile(filepath.Join(data, "saved")); i.saves && !strings.Contains(string(saved), "last write") {
		t.Errorf("the last write is lost: %q, %v", saved, err)
	}
}

// The guide's Dockerfile ends with what its command prints, and its commands work without a change.
func testAsWritten(t *testing.T) {
	dockerfile := existingImageDockerfile(t)
	if printed := shell(t, "", guideCommand(t, "docker inspect")); !strings.HasSuffix(dockerfile, "\n"+printed+"\n") {
		t.Errorf("docker inspect prints:\n%s\nthe guide has:\n%s", printed, dockerfile)
	}
	build(t, dockerfile)
	startApp(t)
	dir := t.TempDir()
	shell(t, dir, guideCommand(t, "curl --retry"))
	if got, err := os.ReadFile(filepath.Join(dir, "page.pdf")); string(got) != "%PDF" {
		t.Errorf("the PDF is %q, %v", got, err)
	}
	shell(t, "", guideCommand(t, "docker stop"))
	shell(t, "", guideCommand(t, "docker rm"))
}

// The guide's command prints the same with podman and docker. Unless an image exposes one port, its user must name one.
func testExposedPorts(t *testing.T) {
	for _, c := range []struct {
		name, lines, want string
		refused           bool
	}{
		{"one", "EXPOSE 80", `ENTRYPOINT ["fwatchdog", "-wrap", "80/tcp", "--"]`, false},
		{"several", "EXPOSE 80 443\nCMD [\"true\"]", `ENTRYPOINT ["fwatchdog", "-wrap", "443/tcp or 80/tcp", "--"]` + "\n" + `CMD ["true"]`, true},
		{"none", `ENTRYPOINT ["echo", "a \"b\""]`, `ENTRYPOINT ["fwatchdog", "-wrap", "PORT", "--", "echo", "a \"b\""]`, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			const image = "localhost/exposed"
			build(t, "FROM python:3.13-slim\n"+c.lines)
			podman(t, "tag", "app", image)
			for _, client := range []string{"podman", "docker"} {
				t.Run(client, func(t *testing.T) {
					if _, err := exec.LookPath(client); err != nil {
						t.Skipf("%s is not installed", client)
					}
					serveDockerAPI(t)
					command := strings.Replace(inspectCommand(t, image), "docker", client, 1)
					if got := run(t, "sh", "-c", command); got != c.want {
						t.Errorf("got:\n%s\nwant:\n%s", got, c.want)
					}
				})
			}
			if c.refused {
				build(t, wrappedDockerfile(t, image))
				wantRefusal(t, "serves HTTP")
			}
		})
	}
}

// wantRefusal expects that fwatchdog ends at the start of the image app, and names a remedy.
func wantRefusal(t *testing.T, remedy string) {
	t.Helper()
	startApp(t)
	wantExit(t, "app", 1)
	if !strings.Contains(appLog(), remedy) {
		t.Errorf("the log lacks %q", remedy)
	}
}

// Behind the guide's lines, two POSTs run, a hundred wait, and the next is rejected. Pages load meanwhile.
func testReadmeLimit(t *testing.T) {
	const queue = 100
	build(t, pythonDockerfile(t, 3000)+`CMD ["python", "/index.py"]`)
	startApp(t, "--volume="+programtest.File("test/system/containers/testdata/index.py")+":/index.py:ro", "--publish=127.0.0.1:8081:8081")
	waitStatus(t, function+"/_/ready", 200)
	first, second := hold(t, function), hold(t, function)
	waitMetric(t, functionMetrics, "http_requests_in_flight", 2, 2)

	post := func() response { return read(client.Post(function, "", strings.NewReader("job"))) }
	results := make(chan response, queue)
	for range queue {
		go func() { results <- post() }()
	}
	waitMetric(t, functionMetrics, "watchdog_queue_depth", queue, queue)
	if r := post(); r.status != 503 {
		t.Errorf("a POST while the queue is full: %+v; want 503", r)
	}
	if r := get(function); r.status != 200 {
		t.Errorf("a GET while the queue is full: %+v; want 200", r)
	}
	podman(t, "healthcheck", "run", "app")
	first()
	second()
	for range queue {
		wantBody(t, <-results, "job")
	}
}

// aloneAndWrapped runs a check on an image, and then on that image with the guide's lines.
func aloneAndWrapped(t *testing.T, image string, port int, check func(*testing.T), flags ...string) {
	t.Run("alone", func(t *testing.T) {
		startAlone(t, image, port, flags...)
		waitStatus(t, function, 200)
		check(t)
	})
	t.Run("with fwatchdog", func(t *testing.T) {
		build(t, wrappedDockerfile(t, image))
		startApp(t, flags...)
		waitStatus(t, function, 200)
		check(t)
	})
}

// A visitor gets the whole page in each tab, although more tabs keep a stream open than there are slots.
func testBrowser(t *testing.T) {
	const tabs = 4
	aloneAndWrapped(t, "site", 1880, func(t *testing.T) {
		got := run(t, "node", "test/browser/tabs.js", function, fmt.Sprint(tabs)) + "\n"
		if want := strings.Repeat("40 scripts, 6 calls, stream open\n", tabs); got != want {
			t.Errorf("the tabs show:\n%swant:\n%s", got, want)
		}
	})
}

// No request gets past the image's nginx to the app that reads PORT.
func testPassword(t *testing.T) {
	check := func(t *testing.T) {
		for _, c := range []struct {
			path, login string
			status      int
		}{
			{"/logo.gif", "", 200},
			{"/missing", "", 404},
			{"/admin", "", 401},
			{"/admin", "admin:wrong", 401},
			{"/admin", "admin:test-password", 200},
		} {
			header := http.Header{}
			if c.login != "" {
				header.Set("Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(c.login)))
			}
			if r := getWith(function+c.path, header); r.status != c.status {
				t.Errorf("%s with login %q: status %d, want %d", c.path, c.login, r.status, c.status)
			}
		}
	}
	t.Run("without PORT", func(t *testing.T) { aloneAndWrapped(t, "password", 80, check) })
	t.Run("with PORT", func(t *testing.T) { aloneAndWrapped(t, "password", 80, check, "--env=PORT=3000") })
}

// A command gets the container's terminal or piped input. Without either, its input does not end.
func testInput(t *testing.T) {
	build(t, wrappedDockerfile(t, "gosu"))
	removeAppLater(t)
	for _, c := range []struct{ flags, input, want string }{
		{"-i", "echo user $(id -u); exit 3\n", "\nuser 1000\n"},
		{"-it", "test -t 0 && test -t 1 && echo terminal of $(id -u); exit 3\n", "terminal of 1000\r\n"},
	} {
		for _, image := range []string{"gosu", "app"} {
			cmd := exec.Command("podman", "run", "--rm", "--name=app", "--tmpfs=/data", c.flags, image, "sh")
			cmd.Stdin = strings.NewReader(c.input)
			shell := programtest.Start(t, cmd)
			if code := shell.Wait(); code != 3 || !strings.Contains(shell.FinalLog(), c.want) {
				t.Errorf("%s with %s: exit code %d and %q, want 3 and %q", image, c.flags, code, shell.FinalLog(), c.want)
			}
		}
	}

	// This server exits at the end of its input.
	build(t, pythonDockerfile(t, 3000)+`CMD ["sh", "-c", "exec 3<&0; (cat <&3; kill $$) & exec python -m http.server 3000"]`)
	startApp(t)
	waitStatus(t, function, 200)
}

func testServerOn8080(t *testing.T) {
	build(t, pythonDockerfile(t, 8080)+`CMD ["python", "-m", "http.server", "8080"]`)
	t.Run("without the remedy", func(t *testing.T) { wantRefusal(t, "port=8000") })
	startApp(t, "--env=port=8000", "--publish=127.0.0.1:8000:8000")
	waitStatus(t, "http://127.0.0.1:8000/_/ready", 200)
	waitStatus(t, "http://127.0.0.1:8000/", 200)
	podman(t, "healthcheck", "run", "app")
}

// With the guide's ENTRYPOINT, fwatchdog has the port that a platform assigns, and the server another one.
func testAssignedPort(t *testing.T) {
	entrypoint := regexp.MustCompile(`(?m)^ENTRYPOINT .*\n`)
	build(t, entrypoint.ReplaceAllLiteralString(wrappedDockerfile(t, "uvicorn"), guideText(t, `ENTRYPOINT \["sh".*\n`)))
	for _, port := range []string{"10000", "8080"} {
		t.Run(port, func(t *testing.T) {
			const url = "http://127.0.0.1:10000"
			startApp(t, "--env=PORT="+port, "--publish=127.0.0.1:10000:"+port)
			waitStatus(t, url, 200)
			if r := get(url + "/_/ready"); r.header.Get("X-Watchdog-Max-Inflight") != "2" {
				t.Errorf("fwatchdog does not have the port: %+v", r)
			}
			podman(t, "healthcheck", "run", "app")
			shell(t, "", guideCommand(t, "docker stop"))
			wantExit(t, "app", 0)
		})
	}
}

const throughLoopback = "--env=upstream_loopback=true"

// nginx's "allow 127.0.0.1" holds behind the guide's lines. With upstream_loopback=true, it needs those of the reference.
func testPageForLocalhost(t *testing.T) {
	want := func(t *testing.T, status int) {
		waitStatus(t, function, 200)
		for _, header := range []http.Header{{}, {"X-Forwarded-For": {"127.0.0.1"}}, {"X-Forwarded-For": {""}}, {"X-Forwarded-For": {"0"}},
			{"X-Real-Ip": {"127.0.0.1"}, "X-Watchdog-Peer": {"0"}}, {"Connection": {"X-Forwarded-For, X-Watchdog-Peer"}}} {
			if r := getWith(function+"/private", header); r.status != status {
				t.Errorf("with %v: status %d, want %d", header, r.status, status)
			}
		}
		podman(t, "exec", "app", "python", "-c", "import urllib.request as r; r.urlopen('http://127.0.0.1/private')")
	}
	build(t, wrappedDockerfile(t, "nginx"))
	t.Run("alone", func(t *testing.T) { startAlone(t, "nginx", 80); want(t, 403) })
	t.Run("with fwatchdog", func(t *testing.T) { startApp(t); want(t, 403) })
	t.Run("through loopback", func(t *testing.T) { startApp(t, throughLoopback); want(t, 200) })
	t.Run("with the remedy", func(t *testing.T) {
		lines := filepath.Join(t.TempDir(), "private.conf")
		writeFile(t, lines, codeBlock(t, "docs/reference/http.md", "nginx"))
		startApp(t, throughLoopback, "--volume="+lines+":/etc/nginx/private.conf:ro")
		want(t, 403)
	})
}

// uvicorn believes any caller's headers only through loopback, or if it trusts the container's own address.
func testForwardedHeaders(t *testing.T) {
	want := func(t *testing.T, believed bool) {
		waitStatus(t, function, 200)
		r := getWith(function, http.Header{"X-Forwarded-For": {"203.0.113.9"}, "X-Forwarded-Proto": {"https"}})
		if r.status != 200 || strings.HasPrefix(r.body, "https ") != believed || strings.HasSuffix(r.body, " 203.0.113.9") != believed {
			t.Errorf("%d %q; the headers should be believed: %v", r.status, r.body, believed)
		}
	}
	dockerfile := wrappedDockerfile(t, "uvicorn")
	t.Run("alone", func(t *testing.T) { startAlone(t, "uvicorn", 8000); want(t, false) })
	t.Run("with fwatchdog", func(t *testing.T) { build(t, dockerfile); startApp(t); want(t, false) })
	t.Run("through loopback", func(t *testing.T) { startApp(t, throughLoopback); want(t, true) })
	t.Run("behind a proxy", func(t *testing.T) {
		const own = "10.88.0.200" // in podman's default network
		startApp(t, "--ip="+own, "--env=FORWARDED_ALLOW_IPS="+own)
		want(t, true)
	})
}

func getWith(url string, header http.Header) response {
	r, _ := http.NewRequest("GET", url, nil)
	r.Header = header
	return read(client.Do(r))
}

// guideText returns the first match of a pattern in the guide.
func guideText(t *testing.T, pattern string) string {
	t.Helper()
	text, err := os.ReadFile(programtest.File(existingImageGuide))
	found := regexp.MustCompile(pattern).Find(text)
	if found == nil {
		t.Fatalf("%s has no %s: %v", existingImageGuide, pattern, err)
	}
	return string(found)
}

// guideCommand returns the guide's first command for an existing image that begins with prefix.
func guideCommand(t *testing.T, prefix string) string {
	t.Helper()
	for line := range strings.Lines(strings.Join(codeBlocks(t, existingImageGuide, "sh"), "")) {
		if strings.HasPrefix(line, prefix) {
			return strings.TrimSpace(line)
		}
	}
	t.Fatalf("the guide has no command %s", prefix)
	return ""
}

// shell returns the output of a command of the docs, which it runs in dir with podman in place of docker.
func shell(t *testing.T, dir, command string) string {
	t.Helper()
	cmd := exec.Command("sh", "-c", strings.ReplaceAll(command, "docker ", "podman "))
	cmd.Dir = dir
	return output(t, cmd)
}

// wrappedDockerfile returns the guide's Dockerfile for another image, with the last lines from the guide's command.
func wrappedDockerfile(t *testing.T, image string) string {
	t.Helper()
	_, rest, _ := strings.Cut(existingImageDockerfile(t), "\n")
	middle, _, _ := strings.Cut(rest, "ENTRYPOINT ")
	return "FROM " + image + "\n" + middle + shell(t, "", inspectCommand(t, image)) + "\n"
}

// pythonDockerfile is wrappedDockerfile for an image without EXPOSE and CMD, whose user has named the port.
func pythonDockerfile(t *testing.T, port int) string {
	t.Helper()
	return strings.Replace(wrappedDockerfile(t, "python:3.13-slim"), `"PORT"`, fmt.Sprintf(`"%d"`, port), 1)
}

// inspectCommand returns the guide's docker inspect command for another image.
func inspectCommand(t *testing.T, image string) string {
	t.Helper()
	command := guideCommand(t, "docker inspect")
	return command[:strings.LastIndex(command, " ")+1] + image
}

// build makes the image app with the guide's command.
func build(t *testing.T, dockerfile string) {
	t.Helper()
	dir := t.TempDir()
	writeFile(t, filepath.Join(dir, "Dockerfile"), dockerfile)
	shell(t, dir, guideCommand(t, "docker build"))
}

// startApp starts the container app with the guide's command, and further flags.
func startApp(t *testing.T, flags ...string) {
	t.Helper()
	removeAppLater(t)
	command := "docker run"
	for _, flag := range flags {
		command += " '" + flag + "'"
	}
	shell(t, "", strings.Replace(guideCommand(t, "docker run"), "docker run", command, 1))
}

// startAlone starts an image without fwatchdog as the container app, and publishes its port in place of fwatchdog's.
func startAlone(t *testing.T, image string, port int, flags ...string) {
	t.Helper()
	removeAppLater(t)
	args := []string{"run", "--detach", "--name=app", "--stop-timeout=40", fmt.Sprintf("--publish=127.0.0.1:8080:%d", port)}
	podman(t, append(append(args, flags...), image)...)
}

func removeAppLater(t *testing.T) {
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("log of the container:\n%s", programtest.Clip(appLog()))
		}
		podman(t, "rm", "--force", "--ignore", "--time=0", "app")
	})
}

func appLog() string {
	log, _ := exec.Command("podman", "logs", "app").CombinedOutput()
	return string(log)
}

func existingImageDockerfile(t *testing.T) string {
	t.Helper()
	return codeBlocks(t, existingImageGuide, "dockerfile")[0]
}
