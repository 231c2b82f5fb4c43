package child

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/host/process"
)

// outputDrainTimeout is how long weir waits for output after the end of a process.
const outputDrainTimeout = 2 * time.Second

// reports is what fwatchdog's events and the output have said so far.
type reports struct {
	any     bool   // there has been an event
	partial []byte // the beginning of the next one

	open            bool     // fwatchdog has opened its own ports
	acceptsControl  bool     // see contract.EventAcceptsControl
	awaitsAdmission bool     // contract.EventAdmissionRequest has no answer yet
	given           int      // PORT
	serverPort      int      // where the server gets its requests, once it listens on a TCP port of this machine
	listens         bool     // fwatchdog has found the server
	starting        bool     // between EventStarting and EventStarted
	missing         string   // of the last EventProgramMissing, until EventProgramFound or until the replica is ready again
	rivalPorts      string   // of the last EventPortAmbiguous, until EventServing
	slowToListen    bool     // the status has said that it does not listen
	unusable        string   // of the last EventSlowStart
	elsewhere       string   // likewise
	readyStatus     int      // of the last EventNotReady
	addressTaken    bool     // by another replica
	oomKilled       bool     // fwatchdog has sent EventOutOfMemory
	failures        []string // messages that are to be printed when their line arrives

	addressInUse bool // the output has said so
	wanted       int  // the port that it has named then, or 0
}

// startReading reads the events and the output in goroutines of their own. The result is closed at their end.
func (p *Process) startReading() (allRead <-chan struct{}) {
	var readers sync.WaitGroup
	readers.Go(func() {
		_ = p.watchdog.raw.Read(func(fd uintptr) (ended bool) {
			p.inOwner(func() { ended = p.readEvents(fd) })
			return ended
		})
	})
	readers.Go(func() { _ = process.CopyLines(lineWriter(p.readStdout), p.watchdog.stdout, maxLineLength, nil) })
	readers.Go(func() { _ = process.CopyLines(lineWriter(p.readStderr), p.watchdog.stderr, maxLineLength, nil) })
	done := make(chan struct{})
	go func() {
		readers.Wait()
		close(done)
	}()
	return done
}

// inOwner is for the readers. It lets the goroutine of Run call f, and waits for that.
func (p *Process) inOwner(f func()) {
	done := make(chan struct{})
	p.calls <- func() {
		f()
		close(done)
	}
	<-done
}

func (p *Process) finishReading(allRead <-chan struct{}) {
	defer p.watchdog.closeStreams()
	defer time.AfterFunc(outputDrainTimeout, p.watchdog.closeStreams).Stop()
	for {
		select {
		case call := <-p.calls:
			call()
		case <-allRead:
			return
		}
	}
}

// readEvents handles the events that have arrived, and reports whether there can be no more.
func (p *Process) readEvents(fd uintptr) (ended bool) {
	for buffer := make([]byte, 4096); ; {
		n, err := unix.Read(int(fd), buffer)
		if n <= 0 {
			return err != unix.EAGAIN
		}
		lines := bytes.Split(append(p.reports.partial, buffer[:n]...), []byte("\n"))
		p.reports.any = true
		p.reports.partial = lines[len(lines)-1]
		for _, line := range lines[:len(lines)-1] {
			if e := (contract.Event{}); json.Unmarshal(line, &e) == nil {
				p.spec.Notify(Reported{e})
				p.handleEvent(e)
			}
		}
	}
}

func (p *Process) handleEvent(e contract.Event) {
	r := &p.reports
	waited := time.Duration(e.Seconds) * time.Second
	switch e.Kind {
	case contract.EventListening:
		r.open = true
		p.reachable.Reset(time.Until(p.trusted))
	case contract.EventAcceptsControl:
		r.acceptsControl = true
		p.watchdog.send(contract.ControlMessage{Kind: contract.ControlRequireAdmission})
	case contract.EventAdmissionRequest:
		r.awaitsAdmission = true
	case contract.EventProgramMissing:
		r.missing = fmt.Sprintf("%.300s", e.Text)
	case contract.EventProgramFound:
		r.missing = ""
	case contract.EventOutOfMemory:
		r.oomKilled = true
	case contract.EventStarting:
		r.given = e.Port
		r.starting = true
	case contract.EventStarted:
		r.starting = false
	case contract.EventSlowStart:
		r.unusable = e.Unusable
		r.elsewhere = e.Elsewhere
		r.slowToListen = true
		p.spec.Notify(Down{Problem: Problem{Reason: reasonNotListening, Text: p.notListeningText(waited)}})
	case contract.EventLoading:
		r.listens = true
		text := fmt.Sprintf("the server listens, but has accepted no connection after %s, so it is probably still loading", waited)
		p.spec.Notify(Down{Problem: Problem{Reason: reasonNotReady, Text: text}})
	case contract.EventServing:
		p.handleServing(e.Port)
	case contract.EventPortAmbiguous:
		r.rivalPorts = fmt.Sprintf("%.200s", e.Text)
	case contract.EventNotReady:
		r.readyStatus = e.Status
	case contract.EventAddressTaken:
		r.addressTaken = true
	case contract.EventKilled:
		p.warnOfKill("the program")
	case contract.EventFailure:
		if p.machine.cfg.Brief && !e.Repeats { // one that repeats has been told as an event of its sleep
			first, _, _ := strings.Cut(e.Text, "\n")
			r.failures = append(r.failures, first)
		}
	}
}

// handleServing is called when fwatchdog has found the server at a port. With 0, upstream_url has told the port already.
func (p *Process) handleServing(port int) {
	r := &p.reports
	if p.command != nil && port != 0 && slices.Contains(p.command.OwnPorts, port) {
		// Some systems allow that for another address. fwatchdog would forward requests to weir.
		r.listens = false
		r.addressInUse = true
		_ = p.watchdog.Kill()
		return
	}
	r.listens = true
	r.serverPort = cmp.Or(port, p.def.UpstreamPort, p.ports.Handler)
	r.rivalPorts = ""
	p.checkExposure()
	if port == 0 {
		return
	}
	p.spec.FixedPort = port
	if port == r.given && p.command.FixedPort() == 0 {
		p.spec.FixedPort = 0
	}
	p.spec.Notify(PortFound{Fixed: p.spec.FixedPort})
}
