package programs_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// realServers prepare a server in a directory, and return the settings with which fwatchdog runs it there.
var realServers = map[string]func(t *testing.T, dir string) []string{
	"Python": func(*testing.T, string) []string {
		return []string{`fprocess=sh -c 'exec python3 -m http.server --bind 127.0.0.1 $PORT'`}
	},
	"Node with its file watcher": func(t *testing.T, dir string) []string {
		shellIn(t, dir, `echo 'require("http").createServer((q, r) => r.end()).listen(process.env.PORT, "127.0.0.1")' >app.js`)
		return []string{"fprocess=node --watch app.js"}
	},
	"Django with its polling file watcher": func(t *testing.T, dir string) []string {
		shellIn(t, dir, "django-admin startproject shop .")
		return []string{`fprocess=sh -c 'exec /usr/bin/python3 manage.py runserver 127.0.0.1:$PORT'`}
	},
	"Tomcat": func(t *testing.T, dir string) []string {
		shellIn(t, dir, fmt.Sprintf(`mkdir -p logs temp webapps/ROOT && echo hello >webapps/ROOT/index.html && cp -r /usr/share/tomcat10/etc conf &&
			sed -i 's/Connector port="8080"/Connector address="127.0.0.1" port="%d"/' conf/server.xml`, programtest.FreePort(t)))
		return []string{"fprocess=/usr/share/tomcat10/bin/catalina.sh run", "CATALINA_BASE=" + dir}
	},
}

func shellIn(t *testing.T, dir, script string) {
	t.Helper()
	cmd := exec.Command("sh", "-c", script)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
}

// serveReal starts one of realServers under fwatchdog, and waits until it is ready.
func serveReal(t *testing.T, name string, env ...string) *programtest.Watchdog {
	t.Helper()
	cmd := exec.Command(programtest.BuildFwatchdog(t))
	cmd.Dir = filepath.Join(t.TempDir(), "app")
	if err := os.Mkdir(cmd.Dir, 0o755); err != nil {
		t.Fatal(err)
	}
	env = append(realServers[name](t, cmd.Dir), env...)
	return programtest.StartWatchdogBy(t, cmd, append(env, "mode=http", "healthcheck_interval=0", "max_memory=off")...).Ready()
}
