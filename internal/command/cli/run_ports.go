package cli

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"syscall"

	"github.com/weir-run/weir/internal/command/server"
	"github.com/weir-run/weir/internal/http/socket"
	"github.com/weir-run/weir/internal/local/child"
)

// Without --port, weir run tries 8080, 8180 and so on, because servers like the ports right after 8080.
const (
	firstRunPort = 8080
	runPortStep  = 100
	runPortTries = 10
	// dashboardPortOffset is the distance of the dashboard's port from weir's.
	dashboardPortOffset = 3
)

var digitsPattern = regexp.MustCompile(`[0-9]+`)

// openPorts opens weir's ports, except those that the user has set in variables, and adds them to the settings. It
// avoids the ports that the command line names, because the server probably needs them.
func (r *runSession) openPorts(f runFlags, args []string) error {
	named := digitsPattern.FindAllString(fmt.Sprint(args, f.env, " ", f.serverPort), -1)
	isFree := func(port int) bool { return !slices.Contains(named, strconv.Itoa(port)) && !child.PortInUse(port) }
	r.listeners = map[string]net.Listener{}
	// open uses the first port that is free. The last one need not be free at ::1.
	open := func(variable string, ports ...int) (port int, err error) {
		port = ports[len(ports)-1]
		if i := slices.IndexFunc(ports, isFree); i >= 0 {
			port = ports[i]
		}
		listen := server.ListenTCP
		if variable == "WEIR_LISTEN" {
			listen = socket.ListenHTTP
		}
		l, err := listen(loopbackAddress(port))
		if errors.Is(err, syscall.EADDRINUSE) && port != ports[len(ports)-1] { // another program has just taken it
			port = ports[len(ports)-1]
			l, err = listen(loopbackAddress(port))
		}
		if err != nil {
			return 0, err
		}
		r.settings[variable], r.listeners[l.Addr().String()] = l.Addr().String(), l
		port = l.Addr().(*net.TCPAddr).Port
		reserveIPv6LoopbackPort(port)
		return port, nil
	}
	var usual []int
	for i := range runPortTries {
		usual = append(usual, firstRunPort+i*runPortStep)
	}
	var port int
	var err error
	switch address := os.Getenv("WEIR_LISTEN"); {
	case f.port >= 0:
		port, err = open("WEIR_LISTEN", f.port)
		if err != nil {
			return fmt.Errorf("--port %d: %w; choose another port, or leave out --port", f.port, namePortOwner(err, os.Getenv("WEIR_DATA_DIR")))
		}
	case address != "":
		_, text, _ := net.SplitHostPort(address) // serve reports an invalid address
		port, _ = strconv.Atoi(text)
	default:
		port, err = open("WEIR_LISTEN", append(usual, 0)...)
		if err != nil {
			return err
		}
	}
	r.command.OwnPorts = []int{port}
	if os.Getenv("WEIR_DASHBOARD_LISTEN") == "" {
		ports := []int{0}
		if next := port + dashboardPortOffset; port >= 1024 && next <= 65535 {
			ports = []int{next, 0}
		}
		dashboard, err := open("WEIR_DASHBOARD_LISTEN", ports...)
		if err != nil {
			return err
		}
		r.command.OwnPorts = append(r.command.OwnPorts, dashboard)
	}
	// Not 8082: the command may need that port, and so does a weir up beside it.
	if os.Getenv("WEIR_METRICS_LISTEN") == "" {
		r.settings["WEIR_METRICS_LISTEN"] = loopbackAddress(0)
	}
	if i := slices.IndexFunc(usual[1:], func(p int) bool { return p != port && !child.PortInUse(p) }); i >= 0 {
		r.command.SparePort = usual[1+i]
	}
	return nil
}

// reserveIPv6LoopbackPort keeps other programs from listening on a port of weir at ::1, until weir ends. A server that takes
// localhost for ::1 would get that port, and the requests of browsers with it. The socket does not listen, so
// that clients go on to 127.0.0.1. It does nothing without IPv6, or if the port is taken there.
func reserveIPv6LoopbackPort(port int) {
	if runtime.GOOS != "linux" { // BSD kernels may leave the clients of such a socket waiting
		return
	}
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	fd, err := syscall.Socket(syscall.AF_INET6, syscall.SOCK_STREAM, 0)
	if err != nil {
		return
	}
	syscall.CloseOnExec(fd)
	if syscall.Bind(fd, &syscall.SockaddrInet6{Port: port, Addr: netip.IPv6Loopback().As16()}) != nil {
		_ = syscall.Close(fd) // it was never used
	}
}
