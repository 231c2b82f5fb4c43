package fwatchdog_test

import (
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const ownNetwork = `ip link set lo up && ip link add eth0 type veth peer name eth1 && ip address add 192.0.2.2/24 dev eth0 && ip link set eth0 up`

func skipWithoutOwnNetwork(t *testing.T) {
	if out, err := exec.Command("unshare", "-rn", "sh", "-c", ownNetwork+" && ip -6 route get ::1").CombinedOutput(); err != nil {
		t.Skipf("network namespaces with veth and IPv6 are not available: %v %s", err, out)
	}
}

// whoServer logs both ends of each connection, by the path of its request. Once it listens, it calls itself through fwatchdog at
// each address of CALLERS in turn, so that each call finds the idle connection of the last one.
const whoServer = `const http = require('http'), http2 = require('http2'), env = process.env;
	const call = at => new Promise(done => env.H2
		? http2.connect('http://' + at + ':' + env.port).request({':path': '/' + at}).resume().on('end', done)
		: http.get('http://' + at + ':' + env.port + '/' + at, {localAddress: env.FROM}, r =>
			r.on('data', text => console.log('got', r.statusCode, r.headers['x-watchdog-reject'], String(text))).on('end', done)));
	const server = (env.H2 ? http2 : http).createServer((q, r) => {
		if (/^.[0-9]/.test(q.url)) console.log('seen', q.url, q.socket.remoteAddress, q.socket.localAddress);
		r.end();
	}).listen({port: 3000, host: env.HOST, ipv6Only: !!env.ONLY}, async () => {
		for (const at of env.CALLERS.split(',')) at == 'move'
			? require('child_process').execSync('ip address del 192.0.2.2/24 dev eth0 && ip address add 192.0.2.3/24 dev eth0')
			: at == 'rebind' ? await new Promise(done => server.close().listen(3000, '127.0.0.1', done))
			: await call(at);
		console.log('all', 'called');
	})`

// callersSeen runs whoServer in a network of its own, and returns the rest of its lines, and fwatchdog's whole log.
func callersSeen(t *testing.T, flags, env string, more ...string) (seen []string, log string) {
	t.Helper()
	cmd := exec.Command("unshare", "-rn", "sh", "-c", ownNetwork+` && sh -c "$SETUP" && exec "$0" `+flags+` "$@"`, fwatchdogPath(t), interpreter(t, "node"), "-e", whoServer)
	w := startCommand(t, cmd, append(strings.Fields("upstream_url= "+env), more...)...)
	w.WaitLog("all called")
	log = w.FinalLog()
	for _, match := range regexp.MustCompile(`(?m)seen /(\S+ \S+ \S+)$`).FindAllStringSubmatch(log, -1) {
		seen = append(seen, match[1])
	}
	return seen, log
}

//test:slow
func TestOnlyALocalCallerLooksLocal(t *testing.T) {
	t.Parallel()
	skipWithoutOwnNetwork(t)
	const loopback, own = "127.0.0.1 127.0.0.1", "192.0.2.2 192.0.2.2"
	for _, c := range []struct {
		env            string
		local, visitor string // the source and the destination that the server sees
		warnings       int
	}{
		{"HOST=0.0.0.0", loopback, "192.0.2.2 127.0.0.2", 0},
		{"HOST=0.0.0.0 H2=1", loopback, "192.0.2.2 127.0.0.2", 0},
		{"HOST=127.0.0.1", loopback, "192.0.2.2 127.0.0.1", 0},
		{"HOST=::", "::1 ::1", "::ffff:192.0.2.2 ::ffff:127.0.0.2", 0}, // ::ffff:127.0.0.1 would match no usual list of trusted proxies
		{"HOST=0.0.0.0 upstream_loopback=true", loopback, loopback, 0},
		{"HOST=0.0.0.0 upstream_loopback=false", own, own, 0},
		{"HOST=127.0.0.1 upstream_loopback=false", "192.0.2.2 127.0.0.1", "192.0.2.2 127.0.0.1", 0},
		{"HOST=0.0.0.0 upstream_url=http://127.0.0.1:3000/", loopback, loopback, 0},
		{"HOST=0.0.0.0 upstream_url=http://127.0.0.1:3000/ upstream_loopback=false", loopback, loopback, 1},
	} {
		for _, flags := range []string{"-wrap 3000 --", "--"} {
			t.Run(c.env+" "+flags, func(t *testing.T) {
				seen, log := callersSeen(t, flags, c.env+" CALLERS=192.0.2.2,127.0.0.1,192.0.2.2,127.0.0.1")
				want := slices.Repeat([]string{"192.0.2.2 " + c.visitor, "127.0.0.1 " + c.local}, 2)
				if !slices.Equal(seen, want) || strings.Count(log, "sees every caller as localhost") != c.warnings {
					t.Errorf("got %q, want %q and %d warnings", seen, want, c.warnings)
				}
			})
		}
	}
}

//test:slow
func TestOwnAddressMayChange(t *testing.T) {
	t.Parallel()
	skipWithoutOwnNetwork(t)
	for _, env := range []string{"upstream_reuse=off", "upstream_reuse=on", "H2=1"} {
		t.Run(env, func(t *testing.T) {
			seen, _ := callersSeen(t, "-wrap 3000 --", env+" HOST=0.0.0.0 CALLERS=192.0.2.2,move,192.0.2.3")
			if want := []string{"192.0.2.2 192.0.2.2 127.0.0.2", "192.0.2.3 192.0.2.3 127.0.0.2"}; !slices.Equal(seen, want) {
				t.Errorf("got %q, want %q", seen, want)
			}
		})
	}
}

//test:slow
func TestServerMayMoveToLoopback(t *testing.T) {
	t.Parallel()
	skipWithoutOwnNetwork(t)
	seen, _ := callersSeen(t, "-wrap 3000 --", "HOST=0.0.0.0 upstream_reuse=off CALLERS=192.0.2.2,rebind,192.0.2.2")
	if want := []string{"192.0.2.2 192.0.2.2 127.0.0.2", "192.0.2.2 192.0.2.2 127.0.0.1"}; !slices.Equal(seen, want) {
		t.Errorf("got %q, want %q", seen, want)
	}
}

func TestCallerFromAMeshDoesNotLookLocal(t *testing.T) {
	t.Parallel()
	skipWithoutOwnNetwork(t)
	seen, _ := callersSeen(t, "-wrap 3000 --", "HOST=0.0.0.0 FROM=127.0.0.6 CALLERS=192.0.2.2")
	if want := []string{"192.0.2.2 192.0.2.2 127.0.0.2"}; !slices.Equal(seen, want) {
		t.Errorf("got %q, want %q", seen, want)
	}
}

// kubeletFirewall has the effect of the kubelet's rule on fwatchdog's connections, and needs no iptables.
const kubeletFirewall = `SETUP=ip link add sink type veth && ip link set sink up && ip link set veth0 up && ip route add default dev sink table 7 &&
	ip rule add pref 2 lookup local && ip rule del pref 0 && ip rule add pref 1 from 127.0.0.1 to 192.0.2.2 lookup 7`

//test:slow
func TestVisitorFailsRatherThanLookingLocal(t *testing.T) {
	t.Parallel()
	skipWithoutOwnNetwork(t)
	for cause, c := range map[string]struct{ env, setup string }{
		"no other address": {"HOST=::1", "SETUP="},
		"a firewall":       {"HOST=127.0.0.1", kubeletFirewall},
	} {
		t.Run(cause, func(t *testing.T) {
			t.Parallel()
			seen, log := callersSeen(t, "-wrap 3000 --", c.env+" CALLERS=192.0.2.2,192.0.2.2,127.0.0.1", c.setup)
			if len(seen) != 1 || !strings.HasPrefix(seen[0], "127.0.0.1 ") {
				t.Errorf("the server has seen %q, want only the local caller", seen)
			}
			// A rejection would make weir try again.
			failed := regexp.MustCompile(`got 502 undefined .*`+cause+`.*upstream_loopback=true`).FindAllString(log, -1)
			if len(failed) != 2 || strings.Count(log, "requests from the network get 502") != 1 {
				t.Errorf("want two responses and one error that name the cause and the remedies:\n%s", log)
			}
		})
	}
}
