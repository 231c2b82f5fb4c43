package portlock

import (
	"net"
	"os/exec"
	"strconv"
	"sync"
	"testing"
)

// ownPorts returns a range that no other test uses, also in another process.
func ownPorts(t *testing.T, count int) *PortPool {
	t.Helper()
	for first := 4100; first < 4900; first += 4 {
		held, err := lock("weir-test-ports-" + strconv.Itoa(first))
		if err != nil {
			continue
		}
		t.Cleanup(func() { held.Close() })
		if canBind(first, false) && canBind(first+1, false) && canBind(first+2, false) && canBind(first+3, false) {
			return NewPortPool(first, first+count-1, 1)
		}
	}
	t.Fatal("no free ports")
	return nil
}

func reserve(t *testing.T, p *PortPool) Port {
	t.Helper()
	port, err := p.Reserve()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(port.Release)
	return port
}

func TestPortIsReservedBeforeItsServerListens(t *testing.T) {
	one := ownPorts(t, 2)
	other := NewPortPool(one.first, one.first+1, 1) // as in another process
	a, b := reserve(t, one), reserve(t, other)
	if a.Number == b.Number {
		t.Fatalf("both have got port %d", a.Number)
	}
	if c, err := other.Reserve(); err == nil {
		t.Fatalf("got port %d while both are reserved", c.Number)
	}
	a.Release()
	if c := reserve(t, other); c.Number != a.Number {
		t.Errorf("got port %d, want the released %d", c.Number, a.Number)
	}
}

func TestPortOfAnotherProgramIsNotFree(t *testing.T) {
	for _, host := range []string{"", "127.0.0.1", "[::1]", "0.0.0.0"} {
		p := ownPorts(t, 1)
		l, err := net.Listen("tcp", host+":"+strconv.Itoa(p.first))
		if err != nil {
			t.Log(err) // no IPv6
			continue
		}
		if _, err := p.Reserve(); err == nil {
			t.Errorf("got a port at which %v listens", l.Addr())
		}
		l.Close()
	}
}

func TestAllPortsOfABlockAreFree(t *testing.T) {
	first := ownPorts(t, 4).first
	listen(t, "127.0.0.1:"+strconv.Itoa(first+1), 0)
	p := NewPortPool(first, first+3, 2)
	p.next.Store(1) // the turn of the first block
	if got := reserve(t, p).Number; got != first+2 {
		t.Errorf("got the block at %d, and %d is in use", got, first+1)
	}
}

func TestPortWithClosedConnectionsComesLast(t *testing.T) {
	p := ownPorts(t, 2)
	serveOnce(t, listen(t, "127.0.0.1:"+strconv.Itoa(p.first), 0))
	p.next.Store(1) // the turn of the first port
	if a, b := reserve(t, p), reserve(t, p); a.Number != p.first+1 || b.Number != p.first {
		t.Errorf("got the ports %d and %d; %d has a closed connection", a.Number, b.Number, p.first)
	}
}

// A child that is about to begin has a copy of every socket.
func TestReservedPortIsFreeBesideForks(t *testing.T) {
	var forks sync.WaitGroup
	defer forks.Wait()
	stop := make(chan struct{})
	defer close(stop)
	for range 4 {
		forks.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
					_ = exec.Command("true").Run()
				}
			}
		})
	}
	p := NewPortPool(6100, 7999, 1) // of programtest
	for range 300 {
		listen(t, ":"+strconv.Itoa(reserve(t, p).Number), 0).Close()
	}
}
