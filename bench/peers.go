package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/weir-run/weir/bench/cgroup"
	"github.com/weir-run/weir/internal/host/proctable"
	"github.com/weir-run/weir/test/support/programtest"
)

// debianPackages contains the package of each program that a case may need.
var debianPackages = map[string]string{
	"convert": "imagemagick", "ffmpeg": "ffmpeg", "gunicorn": "gunicorn python3-flask", "javac": "default-jdk-headless",
	"wrk": "wrk", "nginx": "nginx-light", "haproxy": "haproxy", "ip": "iproute2", "nsenter": "util-linux",
	"django-admin": "python3-django", "fincore": "util-linux-extra", "java": "default-jre-headless", "node": "nodejs",
	"uvicorn": "uvicorn python3-starlette python3-httptools python3-uvloop",
}

// checkInstalled returns an error that names all programs that are not in PATH.
func checkInstalled(programs []string) error {
	var missing, packages []string
	for _, program := range programs {
		if _, err := exec.LookPath(program); err != nil {
			missing, packages = append(missing, program), append(packages, debianPackages[program])
		}
	}
	if len(missing) == 0 {
		return nil
	}
	return fmt.Errorf("nothing was measured, because PATH has no %s. On Debian, run: apt-get install %s",
		strings.Join(missing, ", "), strings.Join(packages, " "))
}

// The servers of the shapes have a network namespace of their own, so these ports are free.
const (
	handlerAddr    = "127.0.0.1:3000"
	fwatchdogAddr  = "127.0.0.1:8080"
	nginxAddr      = "127.0.0.1:8091"
	haproxyAddr    = "127.0.0.1:8092"
	outerNginxAddr = "127.0.0.1:8093"
)

// startLogged starts a server that appends its output to a file. A pipe would need a reader, which
// competes for the processors. If quota is not nil, the server runs in it from the start.
func (s settings) startLogged(ctx context.Context, name, addr string, quota *cgroup.Group, env []string, argv ...string) (*server, error) {
	log := filepath.Join(s.dir, addr+".log")
	if quota != nil {
		argv = quota.Argv(argv...)
	}
	srv, err := startServer(ctx, name, addr, false, env, appendingTo(log, argv)...)
	if err != nil {
		text, _ := os.ReadFile(log)
		return nil, fmt.Errorf("%w%s", err, programtest.Clip(string(text)))
	}
	srv.log = log
	return srv, nil
}

const nginxConfig = `daemon off;
user root;
worker_processes %[2]s;
pid %[1]s/nginx.pid;
error_log stderr;
events { worker_connections 8192; }
http {
	client_body_temp_path %[1]s;
	proxy_temp_path %[1]s;
	fastcgi_temp_path %[1]s;
	uwsgi_temp_path %[1]s;
	scgi_temp_path %[1]s;
	keepalive_requests 100000000;
	%[3]s
}
`

func (s settings) startNginx(ctx context.Context, name, addr string, quota *cgroup.Group, workers, http string) (*server, error) {
	dir, err := os.MkdirTemp(s.dir, nginxName)
	if err != nil {
		return nil, err
	}
	file := filepath.Join(dir, "nginx.conf")
	if err := os.WriteFile(file, fmt.Appendf(nil, nginxConfig, dir, workers, http), 0o600); err != nil {
		return nil, err
	}
	return s.startLogged(ctx, name, addr, quota, nil, "nginx", "-c", file, "-p", dir)
}

// startShapeHandler starts the handler of all shapes, an nginx with one worker and no log.
func (s settings) startShapeHandler(ctx context.Context) (*server, error) {
	for _, sh := range shapes {
		if sh.path == smallPath {
			continue
		}
		if err := os.WriteFile(filepath.Join(s.dir, sh.path), []byte(strings.Repeat("x", int(sh.length))), 0o600); err != nil {
			return nil, err
		}
	}
	return s.startNginx(ctx, "handler", handlerAddr, nil, "1", fmt.Sprintf(`access_log off;
	sendfile on;
	server {
		listen %s backlog=4096;
		root %s;
		location = / { return 200; }
		location %s { return 200 %q; }
	}`, handlerAddr, s.dir, smallPath, smallResponse))
}

// nginxProxy reuses its connections to the upstream, and removes a prefix from the path.
const nginxProxy = `access_log %s;
	upstream next {
		server %s;
		keepalive 1024;
		keepalive_requests 100000000;
	}
	server {
		listen %s backlog=4096;
		location %s/ {
			proxy_pass http://next%s;
			proxy_http_version 1.1;
			proxy_set_header Connection "";
			proxy_max_temp_file_size 0;
		}
		location = / { return 200; }
	}`

// startNginxProxy starts the peer of fwatchdog. Like fwatchdog, it buffers its access log.
func (s settings) startNginxProxy(ctx context.Context, quota *cgroup.Group) (*server, error) {
	return s.startNginx(ctx, nginxName, nginxAddr, quota, "auto",
		fmt.Sprintf(nginxProxy, "/dev/stdout combined buffer=64k", handlerAddr, nginxAddr, "", ""))
}

// startNginxGateway starts the peer of weir, in front of that of fwatchdog. Like weir, it has no access log.
func (s settings) startNginxGateway(ctx context.Context) (*server, error) {
	return s.startNginx(ctx, "two nginx", outerNginxAddr, nil, "auto",
		fmt.Sprintf(nginxProxy, "off", nginxAddr, outerNginxAddr, chainPrefix, "/"))
}

// haproxyConfig writes each line of the log separately, because HAProxy has no buffer for stdout.
const haproxyConfig = `global
	maxconn 1500
	log stdout format raw local0
defaults
	mode http
	log global
	option httplog
	http-reuse always
	timeout client 30s
	timeout server 30s
	timeout connect 5s
listen proxy
	bind ` + haproxyAddr + `
	server handler ` + handlerAddr + "\n"

func (s settings) startHAProxy(ctx context.Context, quota *cgroup.Group) (*server, error) {
	file := filepath.Join(s.dir, "haproxy.cfg")
	if err := os.WriteFile(file, []byte(haproxyConfig), 0o600); err != nil {
		return nil, err
	}
	return s.startLogged(ctx, "HAProxy", haproxyAddr, quota, nil, "haproxy", "-db", "-f", file)
}

func (s settings) startFwatchdogProxy(ctx context.Context, quota *cgroup.Group) (*server, error) {
	env := []string{"mode=http", "upstream_url=http://" + handlerAddr, "TMPDIR=" + s.dir, "healthcheck_interval=1ms"}
	return s.startLogged(ctx, fwatchdogName, fwatchdogAddr, quota, env, s.fwatchdog)
}

// withChildren returns the processes of the servers, including workers and handlers.
func withChildren(servers []*server) (pids []int) {
	for _, srv := range servers {
		for _, p := range proctable.Tree(srv.pid()) {
			pids = append(pids, p.PID)
		}
	}
	return pids
}
