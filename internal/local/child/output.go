package child

import (
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/weir-run/weir/internal/local/program"
)

// maxLineLength is more than the length of fwatchdog's lines by default. Longer lines are split.
const maxLineLength = 128 << 10

// lineWriter is an io.Writer for one complete line at a time.
type lineWriter func(line string)

func (w lineWriter) Write(line []byte) (int, error) {
	w(strings.TrimSuffix(string(line), "\n"))
	return len(line), nil
}

// linePrefix matches what the setting prefix_logs puts before a line: the time, and for the handler its stream.
var linePrefix = regexp.MustCompile(`^\d{4}/\d\d/\d\d \d\d:\d\d:\d\d (?:(stdout|stderr): )?`)

// copyLine records a line of the process, and copies it to weir's output. The readers call it, so only rare lines reach the owner.
func (p *Process) copyLine(line string, source lineSource) {
	cfg := &p.machine.cfg
	p.spec.History.add(p.spec.Name, source, line)
	if p.command != nil || cfg.Brief {
		prefix := linePrefix.FindStringSubmatch(line)
		isHandlers := prefix != nil && prefix[1] != ""
		isWatchdogs := prefix != nil && source == sourceWatchdog // without prefix_logs, a handler may write such a time itself
		if isHandlers && p.command != nil {
			p.noteOwnPort(line[len(prefix[0]):])
		}
		if hasPrefix := isHandlers || isWatchdogs; hasPrefix && cfg.Brief {
			line = line[len(prefix[0]):]
			if isWatchdogs && !p.takeAnnouncedFailure(line) {
				return
			}
		}
	}
	_, _ = io.WriteString(cfg.Output, p.spec.Name+" | "+line+"\n")
}

// noteOwnPort looks only for the number: servers word the error of a port in many ways, and some write it to stdout.
func (p *Process) noteOwnPort(text string) {
	if slices.ContainsFunc(p.command.OwnPorts, func(port int) bool { return strings.Contains(text, strconv.Itoa(port)) }) {
		p.namesOwnPort.Store(true)
	}
}

// takeAnnouncedFailure reports whether an event has announced a message. Printing the event itself would put it before
// the output that explains it.
func (p *Process) takeAnnouncedFailure(message string) (wasAnnounced bool) {
	p.inOwner(func() {
		_ = p.watchdog.raw.Control(func(fd uintptr) { p.readEvents(fd) }) // those that were written before this line
		if i := slices.Index(p.reports.failures, message); i >= 0 {
			p.reports.failures = slices.Delete(p.reports.failures, i, i+1)
			wasAnnounced = true
		}
	})
	return wasAnnounced
}

func (p *Process) readStdout(line string) { p.copyLine(line, sourceStdout) }

// portInErrorPattern matches the port in the errors of Node and Go (:3000), Ruby (port 3000) and Python ('::', 3000).
var portInErrorPattern = regexp.MustCompile(`(?::|port |', )(\d{4,5})\b`)

// readStderr copies a line of stderr, and notes an address that is in use.
func (p *Process) readStderr(line string) {
	source := sourceStderr
	line, isMarked := strings.CutPrefix(line, program.WatchdogLineMark)
	if isMarked {
		source = sourceWatchdog
	}
	p.copyLine(line, source)
	if !strings.Contains(line, "ddress already in use") && !strings.Contains(line, "EADDRINUSE") {
		return
	}
	p.inOwner(func() {
		p.reports.addressInUse = true
		if found := portInErrorPattern.FindStringSubmatch(line); found != nil {
			p.reports.wanted, _ = strconv.Atoi(found[1])
		}
		p.spec.Notify(AddressInUse{})
	})
}
