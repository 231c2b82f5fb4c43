package fwatchdog_test

import (
	"os/exec"
	"testing"
)

// closingServer saves when its connections have closed. Its streams never end.
const closingServer = `const server = require('http').createServer((q, r) => {
	if (q.url == '/events') r.writeHead(200, {'content-type': 'text/event-stream'}).write('begin\n');
	else r.end(String(process.pid));
}).listen(process.env.PORT, '127.0.0.1');
server.on('upgrade', (_, socket) => {
	socket.on('error', () => {}).on('end', () => socket.destroy()).resume();
	socket.write('HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n');
});
process.on('SIGTERM', () => server.close(() => { console.log('saved'); process.exit() }))`

func startBesideOpenTab(t *testing.T, env ...string) *fwatchdog {
	t.Helper()
	cmd := exec.Command(fwatchdogPath(t), "--", interpreter(t, "node"), "-e", closingServer)
	defaults := []string{"upstream_url=", "healthcheck_interval=", "shutdown_timeout=", "kill_grace=1h"}
	w := startCommand(t, cmd, append(defaults, env...)...).ready()
	w.open(101, "/", "Connection: Upgrade", "Upgrade: websocket")
	w.beginStream("GET", "/events")
	return w
}

//test:slow
func TestServerSavesBesideAnOpenTab(t *testing.T) {
	t.Parallel()
	w := startBesideOpenTab(t, "FLY_MACHINE_ID=1")
	w.Signal(sigterm)
	w.WaitLog("closing 2 streams")
	w.WaitLog("stdout: saved")
	w.wantExit(0)
}

// A gRPC stream may end by itself, so it delays the signal, but it is closed like any other stream.
//
//test:slow
func TestGRPCStreamIsClosedInTime(t *testing.T) {
	t.Parallel()
	w := startGRPC(t, "FLY_MACHINE_ID=1", "shutdown_timeout=", "exec_timeout=0", "write_timeout=", "read_timeout=", "kill_grace=1h")
	dialGRPC(t, w.Addr).open().echo("a")
	w.Signal(sigterm)
	w.WaitLog("so that it can save its data")
	w.WaitLog("closing 1 streams")
	w.wantExit(0)
}
