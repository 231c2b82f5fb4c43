package programs_test

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// SIGWINCH without a terminal is the stop signal of Apache, even if nothing but its process shows that it is Apache.
// gunicorn and nginx give the signal a meaning too, and BusyBox has another httpd.
func TestSIGWINCHStopsOnlyApache(t *testing.T) {
	const (
		apache = `printf '%s\n' 'LoadModule mpm_event_module /usr/lib/apache2/modules/mod_mpm_event.so' \
  'LoadModule authz_core_module /usr/lib/apache2/modules/mod_authz_core.so' 'ServerName localhost' 'User nobody' 'Group nogroup' \
  "Listen 127.0.0.1:$PORT" "PidFile $HOME/pid" "ErrorLog $HOME/log" "DocumentRoot $HOME" >conf
apache2 -d "$HOME" -f conf -DFOREGROUND`
		nginx = `echo "daemon off; pid pid; events {} http { access_log off; client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t;
  uwsgi_temp_path t; scgi_temp_path t; server { listen 127.0.0.1:$PORT; return 200; } }" >conf
exec nginx -p "$HOME" -e stderr -c conf`
	)
	for name, script := range map[string]string{
		"apache":        apache,
		"apache asleep": apache,
		"nginx":         nginx,
		"gunicorn":      `exec gunicorn --bind "127.0.0.1:$PORT" wsgiref.simple_server:demo_app`,
		"busybox httpd": `cp "$(command -v busybox)" httpd; exec ./httpd -f -p "127.0.0.1:$PORT"`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			file, idle := filepath.Join(t.TempDir(), "start"), "1h"
			if err := os.WriteFile(file, fmt.Appendf(nil, "PATH=$PATH:/usr/sbin; cd \"$HOME\"\n%s\n", script), 0o600); err != nil {
				t.Fatal(err)
			}
			if name == "apache asleep" {
				idle = "200ms"
			}
			cmd := exec.Command(programtest.BuildFwatchdog(t), "--", "sh", file)
			cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // no terminal
			w := programtest.StartWatchdogBy(t, cmd, "healthcheck_interval=0", "max_memory=off", "handler_idle_timeout="+idle).Ready()
			wantResponse := func() {
				t.Helper()
				r, err := http.Get(w.URL)
				if err != nil {
					t.Fatal(err)
				}
				if r.Body.Close(); r.StatusCode >= 500 {
					t.Fatal(r.Status)
				}
			}
			wantResponse()
			if name == "apache asleep" {
				w.WaitLog("the handler sleeps")
			}
			w.Signal(syscall.SIGWINCH)
			if !strings.HasPrefix(name, "apache") {
				w.WaitLog("ignoring SIGWINCH")
				wantResponse()
				w.Signal(syscall.SIGTERM)
			}
			if code := w.Wait(); code != 0 || strings.Contains(w.FinalLog(), "signal: winch") {
				t.Errorf("exit code %d; want 0, and no SIGWINCH for the handler", code)
			}
		})
	}
}
