package fwatchdog_test

import (
	"cmp"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/programtest"
)

// recorderSource is an app or a database, as its argument says. It records each signal. At the first one, it needs some
// time, saves, and exits with CODE. An app beside a database can only save while that runs.
const recorderSource = `const fs = require('fs'), name = process.argv[2] == 'db' ? 'db' : 'app', dir = process.env.DIR;
const record = event => fs.appendFileSync(dir + '/events', name + ' ' + event + ', ');
let stopping = false;
for (const signal of ['SIGTERM', 'SIGINT', 'SIGQUIT']) process.on(signal, () => {
	record(signal);
	if (stopping) return;
	stopping = true;
	if (name == 'db') process.exit(0);
	setTimeout(() => {
		record(fs.readFileSync(dir + '/events', 'utf8').includes('db ') ? 'lost' : 'saved');
		process.exit(Number(process.env.CODE ?? 0));
	}, Number(process.env.SAVE_MS ?? 200));
});
if (name == 'db') {
	fs.writeFileSync(dir + '/db-up', '');
	setInterval(() => {}, 1000);
} else {
	require('http').createServer((q, r) => r.end()).listen(process.env.APP_PORT, '127.0.0.1');
}`

const (
	recorderApp = "node recorder.js app"
	// recorderDatabase starts the database in the background, and waits for it.
	recorderDatabase = "node recorder.js db & db=$!; until [ -e db-up ]; do sleep 0.01; done; "
	orderedStop      = recorderDatabase + recorderApp + ` & app=$!; trap 'kill $app; wait $app; kill $db; wait $db; exit 0' TERM; `
)

type wrapper struct {
	command []string
	files   map[string]string
	env     []string
	signal  syscall.Signal // SIGTERM if 0
	root    bool           // it changes the user, and like a container lacks CAP_SYS_PTRACE
	// want is what happens behind fwatchdog, and behind tini too unless tini is set.
	want, tini string
}

// stuck marks a wrapper that never exits behind tini. A container engine would kill all its processes.
const stuck = "stuck"

var wrappers = map[string]wrapper{
	"none":                     {command: strings.Fields(recorderApp), want: "app SIGTERM, app saved, exit 0"},
	"none, with a failed save": {command: strings.Fields(recorderApp), env: []string{"CODE=3"}, want: "app SIGTERM, app saved, exit 3"},
	"none, with SIGQUIT":       {command: strings.Fields(recorderApp), signal: syscall.SIGQUIT, want: "app SIGQUIT, app saved, exit 0"},
	"none, with SIGINT":        {command: strings.Fields(recorderApp), signal: syscall.SIGINT, want: "app SIGINT, app saved, exit 0"},
	"none, without a handler":  {command: []string{"node", "-e", `require('http').createServer().listen(process.env.APP_PORT, '127.0.0.1')`}, want: "exit 143"},
	"sh with exec":             {command: []string{"sh", "-c", "exec " + recorderApp}, want: "app SIGTERM, app saved, exit 0"},
	"sh with a trap":           {command: []string{"sh", "-c", orderedStop + "wait"}, want: "app SIGTERM, app saved, db SIGTERM, exit 0"},
	"bash with a slow trap":    {command: []string{"bash", "-c", orderedStop + "wait"}, env: []string{"SAVE_MS=1500"}, want: "app SIGTERM, app saved, db SIGTERM, exit 0"},
	"bash with a trap and a loop": {command: []string{"bash", "-c", orderedStop + "while :; do sleep 0.1; done"},
		want: "app SIGTERM, app saved, db SIGTERM, exit 0"},
	"bash that waits twice": {command: []string{"bash", "-c", recorderApp + ` & trap 'kill $!' TERM; wait $!; wait $!`}, env: []string{"CODE=3", "SAVE_MS=1500"},
		want: "app SIGTERM, app saved, exit 3"},
	"npm start": {command: []string{"npm", "start"}, files: map[string]string{"package.json": `{"scripts": {"start": "exec ` + recorderApp + `"}}`},
		want: "app SIGTERM, app saved, exit 0"},
	"su": {command: []string{"su", "--preserve-environment", "root", "-s", "/bin/sh", "-c", `exec "$NODE" recorder.js app`}, root: true, want: "app SIGTERM, app saved, exit 143"},
	"another user below a trap": {command: []string{"bash", "-c", `setpriv --reuid 65534 --regid 65534 --clear-groups "$NODE" recorder.js app & trap 'kill $!' TERM; wait $!; wait $!`},
		env: []string{"SAVE_MS=1500"}, root: true, want: "app SIGTERM, app saved, exit 0"},
	"tini":      {command: strings.Fields("tini -s -- " + recorderApp), want: "app SIGTERM, app saved, exit 0"},
	"dumb-init": {command: strings.Fields("dumb-init " + recorderApp), want: "app SIGTERM, app saved, exit 0"},
	"dumb-init that rewrites the signal": {command: strings.Fields("dumb-init --single-child --rewrite 15:3 " + recorderApp),
		want: "app SIGQUIT, app saved, exit 0"},
	"timeout": {command: strings.Fields("timeout --foreground 1h " + recorderApp), want: "app SIGTERM, app saved, exit 0"},
	"pm2":     {command: strings.Fields("pm2-runtime start recorder.js -i 1"), want: "app SIGINT, app saved, exit 0"},
	"runit": {command: []string{"sh", "-c", `runsvdir services & trap 'sv -w 30 stop ./services/app; sv -w 30 stop ./services/db; exit 0' TERM; wait`},
		files: map[string]string{
			"services/db/run":  "#!/bin/sh\nexec node $DIR/recorder.js db\n",
			"services/app/run": "#!/bin/sh\nuntil [ -e $DIR/db-up ]; do sleep 0.01; done\nexec node $DIR/recorder.js app\n",
		}, want: "app SIGTERM, app saved, db SIGTERM, exit 0"},
	"supervisord": {command: []string{"supervisord", "-n", "-c", "supervisord.conf"}, files: map[string]string{"supervisord.conf": `[supervisord]
childlogdir=.
[program:db]
command=node recorder.js db
priority=1
[program:app]
command=sh -c 'until [ -e db-up ]; do sleep 0.01; done; exec node recorder.js app'
stopsignal=INT
priority=2
`}, want: "app SIGINT, app saved, db SIGTERM, exit 0"},

	// Behind tini, the processes that are left die with the container.
	"sh without exec": {command: []string{"sh", "-c", recorderApp + "; true"}, want: "app SIGTERM, app saved, exit 143", tini: "exit 143"},
	"sh with a database beside exec": {command: []string{"sh", "-c", recorderDatabase + "exec " + recorderApp},
		want: "app SIGTERM, app saved, db SIGTERM, exit 0", tini: "app SIGTERM, app saved, exit 0"},
	"sh with a database and no exec": {command: []string{"sh", "-c", recorderDatabase + recorderApp + "; true"},
		want: "app SIGTERM, app saved, db SIGTERM, exit 143", tini: "exit 143"},
	"su without exec": {command: []string{"su", "--preserve-environment", "root", "-s", "/bin/sh", "-c", `"$NODE" recorder.js app; true`}, root: true,
		want: "app SIGTERM, app saved, exit 143", tini: "exit 143"},
	"sh before pm2": {command: []string{"sh", "-c", "pm2-runtime start recorder.js -i 1; true"},
		want: "app SIGINT, app saved, exit 143", tini: "exit 143"},
	"bash without exec, with SIGQUIT": {command: []string{"bash", "-c", recorderApp + "; true"}, signal: syscall.SIGQUIT,
		want: "app SIGQUIT, app saved, exit 143", tini: stuck},
	"sh with a trap behind the server": {command: []string{"sh", "-c", "trap 'exit 5' TERM; " + recorderApp}, want: "app SIGTERM, app saved, exit 5", tini: stuck},
	"bash with a trap behind tail": {command: []string{"bash", "-c", orderedStop + "tail -f /dev/null"},
		want: "app SIGTERM, app saved, db SIGTERM, exit 0", tini: stuck},
	"npm start with a trap behind the server": {command: []string{"npm", "start"},
		files: map[string]string{"package.json": `{"scripts": {"start": "trap 'exit 5' TERM; ` + recorderApp + `"}}`},
		want:  "app SIGTERM, app saved, exit 5", tini: stuck},
	"sh that ignores the signal": {command: []string{"sh", "-c", "trap '' TERM; " + recorderApp + " & wait"}, want: "app SIGTERM, app saved, exit 0", tini: stuck},
}

//test:slow
func TestStopIsThatOfTini(t *testing.T) {
	for name, c := range wrappers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			interpreter(t, c.command[0])
			switch {
			case name == "runit":
				interpreter(t, "runsvdir")
			case strings.Contains(name, "pm2"):
				interpreter(t, "pm2-runtime")
			case c.root && os.Getuid() != 0:
				t.Skip("needs root")
			}
			port := strconv.Itoa(programtest.FreePort(t))
			if got := c.stop(t, port, fwatchdogPath(t), "-wrap", port, "--"); got != c.want {
				t.Errorf("behind fwatchdog: %s\nwant: %s", got, c.want)
			}
			if want := cmp.Or(c.tini, c.want); want != stuck {
				if got := c.stop(t, port, interpreter(t, "tini"), "--"); got != want {
					t.Errorf("behind tini: %s\nwant: %s", got, want)
				}
			}
		})
	}
}

// stop runs the wrapper below init, which is PID 1, stops it when the app listens, and returns what has happened.
func (c wrapper) stop(t *testing.T, port string, init ...string) string {
	dir := t.TempDir()
	writeFile(t, filepath.Join(dir, "recorder.js"), recorderSource)
	for name, text := range c.files {
		path := filepath.Join(dir, name)
		if err := cmp.Or(os.MkdirAll(filepath.Dir(path), 0o755), programtest.WriteFile(path, []byte(text), 0o755)); err != nil {
			t.Fatal(err)
		}
	}
	if c.root {
		init = append([]string{interpreter(t, "setpriv"), "--bounding-set", "-sys_ptrace"}, init...)
		if err := cmp.Or(os.Chmod(filepath.Dir(dir), 0o755), os.Chmod(dir, 0o777)); err != nil {
			t.Fatal(err)
		}
	}
	cmd := commandAsPID1(t, append(init, c.command...)...)
	cmd.Dir = dir
	env := []string{"DIR=" + dir, "HOME=" + dir, "APP_PORT=" + port, "NODE=" + interpreter(t, "node"), "healthcheck_interval=0", "max_memory=off",
		"PM2_KILL_TIMEOUT=30000", "PM2_DISABLE_VERSION_CHECK=true", "npm_config_update_notifier=false"}
	p := programtest.Start(t, withOwnPorts(t, cmd, append(env, c.env...)...))
	programtest.WaitFor(t, "the app listens", func() error {
		conn, err := net.Dial("tcp", "127.0.0.1:"+port)
		if err == nil {
			conn.Close()
		}
		return err
	})
	p.Signal(cmp.Or(c.signal, sigterm))
	code := p.Wait()
	events, _ := os.ReadFile(filepath.Join(dir, "events"))
	return fmt.Sprintf("%sexit %d", events, code)
}

// Sleep and restarts stop a handler in the same way, and so does fwatchdog without -wrap.
//
//test:slow
func TestCommandStopsItsChildrenForSleep(t *testing.T) {
	for name, setting := range map[string]string{"sleep": "handler_idle_timeout=1s", "restart": "handler_max_requests=1"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w, events := startRecorder(t, orderedStop+"wait", setting, "awake_while_busy=false")
			wantStatus(t, w.do("GET", "/", ""), 200)
			eventually(t, "the database stops", func() bool { return strings.Contains(events(), "db ") })
			if got, want := events(), "app SIGTERM, app saved, db SIGTERM, "; got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		})
	}
}

// The command neither exits nor passes the signal on.
func TestRestIsSignaledAfterTheCommandIsKilled(t *testing.T) {
	t.Parallel()
	programtest.WithGrowingTimeout(t, func(grace time.Duration) bool {
		w, events := startRecorder(t, recorderApp+" & trap : TERM; while :; do wait; done", "kill_grace="+grace.String(), "SAVE_MS=0")
		w.Signal(sigterm)
		w.wantExit(0)
		return events() == "app SIGTERM, app saved, "
	})
}

// startRecorder starts fwatchdog without -wrap before a script that runs recorderApp.
func startRecorder(t *testing.T, script string, env ...string) (w *fwatchdog, events func() string) {
	interpreter(t, "node")
	dir, port := t.TempDir(), strconv.Itoa(programtest.FreePort(t))
	writeFile(t, filepath.Join(dir, "recorder.js"), recorderSource)
	cmd := exec.Command(fwatchdogPath(t), "--", "sh", "-c", script)
	cmd.Dir = dir
	w = startCommand(t, cmd, append(env, "DIR="+dir, "APP_PORT="+port, "upstream_url=http://127.0.0.1:"+port)...).ready()
	return w, func() string {
		text, _ := os.ReadFile(filepath.Join(dir, "events"))
		return string(text)
	}
}
