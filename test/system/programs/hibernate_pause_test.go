package programs_test

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/programtest"
)

// startPostgres starts a server that closes connections after 20 idle seconds, and returns the variables for its clients.
func startPostgres(t *testing.T) (server *programtest.Program, env []string) {
	t.Helper()
	found, _ := filepath.Glob("/usr/lib/postgresql/*/bin")
	if len(found) == 0 {
		t.Fatal("PostgreSQL is not installed")
	}
	port := programtest.FreePort(t)
	cmd := exec.Command("sh", "-c", `"$0/initdb" --no-sync -A trust -U app data &&
		exec "$0/postgres" -D data -h 127.0.0.1 -p $1 -k '' -c idle_session_timeout=20s -c log_line_prefix='%a '`, found[0], fmt.Sprint(port))
	cmd.Dir, cmd.Env = dirWith(t, "empty", ""), []string{"LC_ALL=C"}
	if os.Getuid() == 0 { // which it refuses
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}}
		if err := os.Chown(cmd.Dir, 65534, 65534); err != nil {
			t.Fatal(err)
		}
	}
	server = programtest.Start(t, cmd)
	t.Cleanup(func() { server.Signal(syscall.SIGQUIT); server.Wait() }) // it then removes its shared memory
	server.WaitLog("ready to accept connections")
	return server, []string{"PGHOST=127.0.0.1", fmt.Sprint("PGPORT=", port), "PGUSER=app", "PGDATABASE=postgres"}
}

const wsgiApp = `
def app(environ, start_response):
    start_response("200 OK", [])
    return [b"42"]
`

func sqlAlchemyApp(options string) string {
	return `
import sqlalchemy
engine = sqlalchemy.create_engine("postgresql://", ` + options + `)
def app(environ, start_response):
    with engine.connect() as connection:
        answer = connection.scalar(sqlalchemy.text("select 42"))
    start_response("200 OK", [])
    return [str(answer).encode()]
`
}

func nodePostgresApp(options, more string) string {
	return `const pool = new (require("pg").Pool)({` + options + `}); ` + more + `
require("http").createServer((q, r) => pool.query("select 42 as n").then(
  (result) => r.end("" + result.rows[0].n), (error) => r.writeHead(500).end("" + error))).listen(process.env.PORT, "127.0.0.1")`
}

// Each program runs twice. The copy without fwatchdog shows that the program itself survives the pause.
func TestHibernationOfFortySeconds(t *testing.T) {
	t.Parallel()
	const pause = 40 * time.Second // gunicorn kills a worker after 30
	const gunicorn, ignoreErrors = "gunicorn app:app --bind 127.0.0.1:$PORT", `pool.on("error", () => {})`
	postgres, env := startPostgres(t)
	env = append(env, "NODE_PATH="+programtest.File("test/system/programs/node_modules"), "PATH="+os.Getenv("PATH"), "deny_io_uring=true")
	cases := []*struct {
		name, file, text, command string
		processes                 int
		mayRestart                bool

		w      hibernating
		plain  string // the URL of the other copy
		before []programtest.Process
	}{
		{name: "gunicorn", file: "app.py", text: wsgiApp, command: gunicorn, processes: 2},
		{name: "gunicorn with four workers", file: "app.py", text: wsgiApp, command: gunicorn + " --workers 4", processes: 5},
		{name: "gunicorn with threads", file: "app.py", text: wsgiApp, command: gunicorn + " --workers 2 --threads 4", processes: 3},
		{name: "SQLAlchemy with pool_pre_ping", file: "app.py", text: sqlAlchemyApp("pool_pre_ping=True"), command: gunicorn, processes: 2},
		{name: "SQLAlchemy with pool_recycle", file: "app.py", text: sqlAlchemyApp("pool_recycle=10"), command: gunicorn, processes: 2},
		{name: "node-postgres", file: "app.js", text: nodePostgresApp("", ignoreErrors), command: "node app.js", processes: 1},
		{name: "node-postgres that keeps connections", file: "app.js", text: nodePostgresApp("idleTimeoutMillis: 0", ignoreErrors), command: "node app.js", processes: 1},
		// It dies of the server's last message. Left running, its pool would have closed the connection first.
		{name: "node-postgres without a handler for errors", file: "app.js", text: nodePostgresApp("", ""), command: "node app.js", processes: 1, mayRestart: true},
	}
	for _, c := range cases {
		dir, port := dirWith(t, c.file, c.text), programtest.FreePort(t)
		plain := exec.Command("sh", "-c", "exec "+c.command)
		plain.Dir, plain.Env, c.plain = dir, append(slices.Clip(env), fmt.Sprint("PORT=", port)), fmt.Sprint("http://127.0.0.1:", port)
		programtest.Start(t, plain)
		c.w = startHibernating(t, dir, c.command, append(slices.Clip(env), "handler_idle_timeout=1s", "PGAPPNAME="+c.name)...)
		for _, url := range []string{c.plain, c.w.URL} {
			programtest.Eventually(t, c.name+" has started", func() bool {
				c.before = programtest.Descendants(c.w.Pid())
				return statusAndBody(url) == "200 42" && len(c.before) == c.processes
			})
		}
	}
	for _, c := range cases {
		c.w.waitHibernated()
	}
	time.Sleep(pause)
	for _, c := range cases {
		if strings.Contains(c.text, "select") {
			postgres.WaitLog(c.name + " FATAL:  terminating connection due to idle-session timeout")
		}
		if got := statusAndBody(c.plain); got != "200 42" {
			t.Errorf("%s fails without fwatchdog: %s", c.name, got)
		}
		if got := statusAndBody(c.w.URL); got != "200 42" {
			t.Errorf("%s fails its first request: %s", c.name, got)
			continue
		}
		c.w.waitHibernated() // it has had a second to look at its workers
		if now := programtest.Descendants(c.w.Pid()); !slices.Equal(now, c.before) && !c.mayRestart || strings.Contains(c.w.FinalLog(), "WORKER TIMEOUT") {
			t.Errorf("%s has replaced processes: %v, now %v", c.name, c.before, now)
		}
	}
}

// Two responses may be late, because the machine may be busy.
func TestHibernationEndsSoonForAConnection(t *testing.T) {
	w := startHibernating(t, dirWith(t, "index.html", "42"), "busybox httpd -f -p 127.0.0.1:$PORT", "handler_idle_timeout=100ms")
	var took []time.Duration
	for i := range 21 {
		w.waitHibernated()
		time.Sleep(time.Duration(i) * 10 * time.Millisecond) // at all phases of fwatchdog's checks
		began := time.Now()
		if got := statusAndBody("http://" + net.JoinHostPort("127.0.0.1", fmt.Sprint(w.port))); got != "200 42" {
			t.Fatal(got)
		}
		took = append(took, time.Since(began))
	}
	slices.Sort(took)
	if t.Logf("responses after %v to %v", took[0], took[20]); took[18] > 200*time.Millisecond {
		t.Errorf("responses took %v, want 200 ms", took)
	}
}
