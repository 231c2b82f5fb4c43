package fwatchdog_test

import (
	"os/exec"
	"strings"
	"testing"
)

const ownNetwork = `ip link set lo up && ip link add eth0 type veth peer name eth1 && ip address add 192.0.2.2/24 dev eth0 && ip link set eth0 up`

func skipWithoutOwnNetwork(t *testing.T) {
	if out, err := exec.Command("unshare", "-rn", "sh", "-c", ownNetwork+" && ip -6 route get ::1").CombinedOutput(); err != nil {
		t.Skipf("network namespaces with veth and IPv6 are not available: %v %s", err, out)
	}
}

// Each server runs in a network of its own, calls itself through fwatchdog, and logs whom it sees.
//
//test:slow
func TestAddressThatTheServerSees(t *testing.T) {
	t.Parallel()
	skipWithoutOwnNetwork(t)
	const server = `const http = require('http'), env = process.env;
		http.createServer((q, r) => { if (q.url == '/who') console.log('it', 'sees', q.socket.remoteAddress + '.'); r.end() })
			.listen({port: 3000, host: env.HOST, ipv6Only: !!env.ONLY}, () => http.get('http://127.0.0.1:' + env.port + '/who'))`
	for _, c := range []struct {
		env, sees string
		warnings  int
	}{
		{"HOST=::", "::1", 0}, // ::ffff:127.0.0.1 would match no usual list of trusted proxies
		{"HOST=:: ONLY=6", "::1", 0},
		{"HOST=0.0.0.0 upstream_loopback=false", "192.0.2.2", 0},
		{"HOST=:: upstream_loopback=false", "::ffff:192.0.2.2", 0},
		{"HOST=127.0.0.1 upstream_loopback=false", "127.0.0.1", 1},
		{"HOST=0.0.0.0 upstream_loopback=false upstream_url=http://127.0.0.1:3000/", "127.0.0.1", 1},
	} {
		for _, flags := range []string{"-wrap 3000 --", "--"} {
			t.Run(c.env+" "+flags, func(t *testing.T) {
				cmd := exec.Command("unshare", "-rn", "sh", "-c", ownNetwork+` && exec "$0" `+flags+` "$@"`, fwatchdogPath(t), interpreter(t, "node"), "-e", server)
				w := startCommand(t, cmd, strings.Fields("upstream_url= "+c.env)...)
				w.WaitLog("it sees")
				if log := w.FinalLog(); !strings.Contains(log, "it sees "+c.sees+".") || strings.Count(log, "upstream_loopback=false has no effect") != c.warnings {
					t.Errorf("want %s and %d warnings", c.sees, c.warnings)
				}
			})
		}
	}
}

//test:slow
func TestOwnAddressMayChange(t *testing.T) {
	const server = `const http = require('http'); let moved;
		http.createServer((q, r) => {
			if (q.url != '/who') return r.end();
			console.log('it', 'sees', q.socket.remoteAddress);
			moved ||= require('child_process').execSync('ip address del 192.0.2.2/24 dev eth0 && ip address add 192.0.2.3/24 dev eth0');
			r.end();
		}).listen(3000, '0.0.0.0', () => setInterval(() => http.get('http://127.0.0.1:' + process.env.port + '/who', r => r.resume()).on('error', () => {}), 200))`
	t.Parallel()
	skipWithoutOwnNetwork(t)
	cmd := exec.Command("unshare", "-rn", "sh", "-c", ownNetwork+` && exec "$0" -wrap 3000 -- "$@"`, fwatchdogPath(t), interpreter(t, "node"), "-e", server)
	startCommand(t, cmd, "upstream_url=", "upstream_loopback=false", "shutdown_timeout=100ms").WaitLog("it sees 192.0.2.3")
}
