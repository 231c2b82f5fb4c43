package activity

import (
	"fmt"
	"os"
	"runtime"
	"slices"
	"testing"

	"golang.org/x/sys/unix"
)

// dropPtrace takes CAP_SYS_PTRACE from the test's thread and from the processes that it starts, as Docker does.
func dropPtrace(t *testing.T) {
	runtime.LockOSThread() // the thread ends with the test
	if os.Geteuid() != 0 {
		return
	}
	header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var sets [2]unix.CapUserData
	_ = unix.Capget(&header, &sets[0])
	sets[0].Effective &^= 1 << unix.CAP_SYS_PTRACE
	if unix.Prctl(unix.PR_CAPBSET_DROP, unix.CAP_SYS_PTRACE, 0, 0, 0) != nil || unix.Capset(&header, &sets[0]) != nil {
		t.Skip("root cannot drop CAP_SYS_PTRACE here")
	}
}

// usedAt reports whether m finds a long-lived client at one listener. With hidden descriptors, it may find others too.
func usedAt(m *Meter, at listenAddress) bool {
	s := m.clients.readSockets(m.Processes())
	s.connections = slices.DeleteFunc(s.connections, func(c connection) bool { return c.listenAddress != at })
	return m.clients.listenerWithTalkingNamesake(s, false) == at || m.clients.persistentClientListener(s) == at
}

func TestHiddenProcessGetsNoSocketsOfOthers(t *testing.T) {
	dropPtrace(t)
	server, other := startPair(t, "AF_UNIX", "'its'")
	server.do("l.listen(); import ctypes; ctypes.CDLL(None).prctl(4, 0)") // PR_SET_DUMPABLE
	other.do("l = socket(AF_UNIX); l.bind('unrelated'); l.listen()")
	other.do("c = socket(AF_UNIX); c.connect('its'); d = socket(AF_UNIX); d.connect('unrelated')")
	if !usedAt(server.meter(), listenAddress{name: "its"}) {
		t.Error("its client does not count")
	}
	if usedAt(server.meter(), listenAddress{name: "unrelated"}) {
		t.Error("the client of another program counts")
	}
}

func TestClientOfAHandlerThatHasChangedItsUser(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root can change the user")
	}
	setuid := fmt.Sprintf("import os; os.setuid(%d); ", 40000+os.Getpid()%20000) // nobody else has it
	name := fmt.Sprint("hidden", os.Getpid())
	for title, c := range map[string]struct{ family, address, beforeBind, client string }{
		"bound as root":     {"AF_INET", anyPort, "", ""},
		"same user":         {"AF_INET", anyPort, setuid, setuid},
		"same user on Unix": {"AF_UNIX", `'\0` + name + "'", setuid, setuid},
	} {
		t.Run(title, func(t *testing.T) {
			dropPtrace(t)
			server, client := startPair(t, "AF_INET", anyPort)
			address := server.do(c.beforeBind + "l = socket(" + c.family + "); l.bind(" + c.address + "); l.listen(); result = l.getsockname()")
			var at listenAddress
			if _, err := fmt.Sscanf(address, "('127.0.0.1', %d)", &at.port); err != nil {
				at.name = "@" + name
			}
			connect := "c = socket(" + c.family + "); c.connect(" + address + "); c.send(b'x')"
			server.do(setuid + connect + "; own = l.accept()")
			if usedAt(server.meter(), at) {
				t.Error("its own connection counts")
			}
			client.do(c.client + connect)
			server.do("a = l.accept()[0]; a.recv(1)")
			m := server.meter()
			client.do("c.send(b'x')")
			server.do("a.recv(1)")
			if !usedAt(m, at) {
				t.Error("the client does not count")
			}
		})
	}
}
