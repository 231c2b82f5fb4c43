package watchdog

import (
	"strings"
	"testing"
	"time"
)

func TestSettingsOverrideTheDefaultsOfWrap(t *testing.T) {
	for _, environ := range [][]string{
		{"exec_timeout=1m", "prefix_logs=true", "upstream_url=unix:///app.sock"},
		{"WATCHDOG_EXEC_TIMEOUT=1m", "WATCHDOG_PREFIX_LOGS=true", "WATCHDOG_UPSTREAM_URL=unix:///app.sock"},
	} {
		c, err := Wrap("80", []string{"server"}, environ)
		if err != nil || c.ExecTimeout != time.Minute || !c.PrefixLogs || c.UpstreamURL != "unix:///app.sock" || c.wrappedServerPort() != 0 {
			t.Errorf("%q: got %v, %v, %q, %v", environ, c.ExecTimeout, c.PrefixLogs, c.UpstreamURL, err)
		}
	}
	c, err := Wrap("80", []string{"server"}, []string{"A=b"})
	if err != nil || c.ExecTimeout != 0 || c.PrefixLogs || c.wrappedServerPort() != 80 || strings.Join(c.Environ, " ") != "A=b" {
		t.Errorf("got %v, %v, %d, %q, %v", c.ExecTimeout, c.PrefixLogs, c.wrappedServerPort(), c.Environ, err)
	}
}

func TestWrapNamesTheRemedy(t *testing.T) {
	const one = "the one port on which the server serves HTTP"
	for _, c := range []struct{ port, setting, want string }{
		{"", "", one}, {"--", "", one}, {"0", "", one}, {"65536", "", one}, {"-80", "", one}, {"80/udp", "", one}, {"80 443", "", one}, {"$PORT", "", one},
		{"8080", "", "port=8000"}, {"8081/tcp", "", "metrics_port=8001"}, {"80", "port=80", "port=8000"},
		{"80", "mode=streaming", "because -wrap runs a server"},
	} {
		if _, err := Wrap(c.port, []string{"server"}, strings.Fields(c.setting)); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("-wrap %q with %q: got %v, want %q", c.port, c.setting, err, c.want)
		}
	}
	if _, err := Wrap("80", nil, []string{"fprocess=server"}); err == nil {
		t.Error("no error without a command")
	}
}
