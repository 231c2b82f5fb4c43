package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/weir-run/weir/test/support/programtest"
)

// functionTemplate is a template with the handler of testdata/templates, and the server that a user would run instead.
type functionTemplate struct {
	name, handler string
	peerName      string
	peerCommand   string // it listens on PORT
	// bound is how many times less CPU time the template must need than that server behind of-watchdog.
	bound float64
}

func (s settings) functionTemplates() []functionTemplate {
	sources := programtest.File("bench/testdata/templates")
	return []functionTemplate{
		{"python3-http", "handler.py", "Starlette", "python3 " + sources + "/starlette_app.py", 1.5},
		{"node", "handler.js", "Express", "node " + sources + "/express_app.js", 2.5},
		{"golang-http", "handler.go", "net/http", strings.Join(s.role("greeting", "127.0.0.1"), " "), 2},
	}
}

// templateBoundBody is the largest request body to which a bound applies.
const templateBoundBody = 1 << 10

var templateShapes = []shape{
	{name: "GET", path: "/", length: smallLength, conns: 16, header: browserHeader},
	{name: "POST 1 KiB", path: "/", length: smallLength, conns: 16, header: browserHeader, post: 1 << 10},
	{name: "POST 1 MiB", path: "/", length: smallLength, conns: 16, header: browserHeader, post: 1 << 20},
}

// templates measures each template behind its fwatchdog, under weir up, and its peer. That is behind of-watchdog if there is one.
func templates(ctx context.Context, s settings, r *report) error {
	// Starlette is Debian's package, so the template needs Debian's Python too.
	if err := os.Symlink("/usr/bin/python3", filepath.Join(s.dir, "python3")); err != nil {
		return err
	}
	if err := os.Setenv("PATH", s.dir+":"+os.Getenv("PATH")); err != nil {
		return err
	}
	for _, t := range s.functionTemplates() {
		if err := t.measure(ctx, s, r); err != nil {
			return fmt.Errorf("%s: %w", t.name, err)
		}
	}
	return nil
}

func (t functionTemplate) measure(ctx context.Context, s settings, r *report) error {
	dir := filepath.Join(s.dir, t.name)
	env, err := t.prepare(ctx, dir)
	if err != nil {
		return err
	}
	startOwn := func() (*server, error) {
		return s.watchdogBy(ctx, t.name, []string{"env", "-C", dir, s.fwatchdog}, env...)
	}
	startPeer := func() (*server, error) { return t.startPeer(ctx, s) }
	g := &group{}
	defer g.stop()
	weir := g.add(t.startWeirUp(ctx, s, dir))
	if g.err != nil {
		return g.err
	}
	var ownStarts, wakeUps, peerStarts []float64
	for range s.rounds {
		own, ownErr := timeStart(startOwn)
		wakeUp, _, wakeErr := wakeOnce(ctx, weir)
		peer, peerErr := timeStart(startPeer)
		if err := errors.Join(ownErr, wakeErr, peerErr); err != nil {
			return err
		}
		ownStarts, wakeUps, peerStarts = append(ownStarts, own), append(wakeUps, wakeUp), append(peerStarts, peer)
	}
	own, peer := g.add(startOwn()), g.add(startPeer())
	if g.err != nil {
		return g.err
	}
	routes := []route{routeThrough("", own), routeThrough("/function/"+wakeName, weir), routeThrough("", peer)}
	starts := fmt.Sprintf("%.0f / %.0f / %.0f", median(ownStarts), median(wakeUps), median(peerStarts))
	rows := [][]string{
		{"measure", t.name + " / through weir / " + peer.name, "the peer's ÷ the template's"},
		{"first response, ms", starts, formatMedian(ratios(peerStarts, ownStarts))},
	}
	for _, sh := range templateShapes {
		c, err := sh.compare(ctx, s, routes, 0)
		if err != nil {
			return err
		}
		cpu := func(x sample) float64 { return x.cpu }
		savings := ratios(values(c[2], cpu), values(c[0], cpu))
		rows = append(rows, []string{sh.name + ", CPU µs", c.medians(formatFigure, cpu), formatMedian(savings)})
		if s.ofWatchdog != "" && sh.post <= templateBoundBody {
			r.atLeast(fmt.Sprintf("%s: CPU time of %s ÷ that of %s", sh.name, t.peerName, t.name), savings, t.bound)
		}
	}
	r.addTable(rows)
	return nil
}

var dockerfileVariable = regexp.MustCompile(`(?m)^ENV (\w+)="?(.*?)"?$`)

// prepare makes dir what the template's image has, and returns the image's variables.
func (t functionTemplate) prepare(ctx context.Context, dir string) (env []string, err error) {
	if err := os.CopyFS(dir, os.DirFS(programtest.File("templates/"+t.name))); err != nil {
		return nil, err
	}
	source, err := os.ReadFile(programtest.File("bench/testdata/templates/" + t.handler))
	if err != nil {
		return nil, err
	}
	if err := os.WriteFile(filepath.Join(dir, "function", t.handler), source, 0o600); err != nil {
		return nil, err
	}
	if filepath.Ext(t.handler) == ".go" {
		build := exec.CommandContext(ctx, "go", "run", "-C", dir, "buildhandler.go", "handler", "-trimpath")
		build.Env = append(os.Environ(), "CGO_ENABLED=0")
		if out, err := build.CombinedOutput(); err != nil {
			return nil, fmt.Errorf("%w: %s", err, out)
		}
	}
	dockerfile, err := os.ReadFile(filepath.Join(dir, "Dockerfile"))
	for _, match := range dockerfileVariable.FindAllStringSubmatch(string(dockerfile), -1) {
		env = append(env, match[1]+"="+match[2])
	}
	return env, err
}

// startWeirUp serves the handler in dir with one replica, and returns when it has answered.
func (t functionTemplate) startWeirUp(ctx context.Context, s settings, dir string) (*server, error) {
	stack := fmt.Sprintf("functions:\n  %s: {lang: %s, handler: ./function, annotations: {weir/zero: 'true', weir/max: '1'}}\n", wakeName, t.name)
	file := filepath.Join(dir, "stack.yaml")
	if err := os.WriteFile(file, []byte(stack), 0o600); err != nil {
		return nil, err
	}
	addr, addrErr := freeAddr()
	metrics, metricsErr := freeAddr()
	if err := errors.Join(addrErr, metricsErr); err != nil {
		return nil, err
	}
	env := []string{
		"HOME=" + s.dir, "WEIR_FWATCHDOG=" + s.fwatchdog, "WEIR_LISTEN=" + addr, "WEIR_METRICS_LISTEN=" + metrics, "WEIR_BASIC_AUTH_PASSWORD=" + password,
	}
	weir, err := spawnServer(ctx, weirName, addr, s.quiet, env, s.weir, "up", "-f", file)
	if err != nil {
		return nil, err
	}
	weir.metrics = metrics
	return weir.await(ctx, "/function/"+wakeName, isOK)
}

func (t functionTemplate) startPeer(ctx context.Context, s settings) (*server, error) {
	addr, err := freeAddr()
	if err != nil {
		return nil, err
	}
	_, port, _ := strings.Cut(addr, ":")
	env := []string{"PORT=" + port, "NODE_PATH=" + programtest.File("bin/express/node_modules")}
	if s.ofWatchdog == "" {
		return startServer(ctx, t.peerName+" alone", addr, s.quiet, env, strings.Fields(t.peerCommand)...)
	}
	env = append(env, "mode=http", "fprocess="+t.peerCommand, "upstream_url=http://"+addr)
	// of-watchdog leaves its server running, but the end of a PID namespace does not.
	argv := []string{"unshare", "--pid", "--fork", "--kill-child", s.ofWatchdog}
	return s.watchdogBy(ctx, t.peerName+" behind "+ofWatchdogName, argv, env...)
}

// timeStart returns the milliseconds until a server's first response, and stops it.
func timeStart(start func() (*server, error)) (float64, error) {
	began := time.Now()
	srv, err := start()
	if err != nil {
		return 0, err
	}
	took := milliseconds(time.Since(began))
	srv.stop()
	return took, nil
}

// greetingServer is the Go function of testdata/templates as a plain server.
func greetingServer(host string, _ []string) error {
	return http.ListenAndServe(host+":"+os.Getenv("PORT"), http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		_, _ = io.WriteString(w, smallResponse)
	}))
}
