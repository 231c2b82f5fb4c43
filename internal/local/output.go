package local

import (
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// maxLineLength is more than the length of fwatchdog's lines by default. Longer lines are split.
const maxLineLength = 128 << 10

// watchdogLineMark is the value of contract.EnvLogMark. No program begins a line like this by chance.
const watchdogLineMark = "\x1ffwatchdog\x1f"

// lineWriter is an io.Writer for one complete line at a time.
type lineWriter func(line string)

func (w lineWriter) Write(line []byte) (int, error) {
	w(strings.TrimSuffix(string(line), "\n"))
	return len(line), nil
}

// linePrefix matches what the setting prefix_logs puts before a line: the time, and for the handler its stream.
var linePrefix = regexp.MustCompile(`^\d{4}/\d\d/\d\d \d\d:\d\d:\d\d (?:(stdout|stderr): )?`)

// copyLine records a line of the process, and copies it to weir's output. The caller holds mu.
func (s *watchdogSession) copyLine(line string, source lineSource) {
	cfg := &s.r.workload.provider.cfg
	s.r.workload.history.add(s.r.name, source, line)
	if cfg.Command != nil || cfg.Brief != nil {
		prefix := linePrefix.FindStringSubmatch(line)
		isHandlers := prefix != nil && prefix[1] != ""
		isWatchdogs := prefix != nil && source == sourceWatchdog // without prefix_logs, a handler may write such a time itself
		if isHandlers && cfg.Command != nil {
			text := line[len(prefix[0]):]
			// Servers word the error of a port in many ways, and some write it to stdout.
			s.namesOwnPort = s.namesOwnPort || !s.listens && slices.ContainsFunc(cfg.Command.OwnPorts, func(port int) bool {
				return strings.Contains(text, strconv.Itoa(port))
			})
		}
		if hasPrefix := isHandlers || isWatchdogs; hasPrefix && cfg.Brief != nil {
			line = line[len(prefix[0]):]
			if isWatchdogs && !s.takeAnnouncedFailure(line) {
				return
			}
		}
	}
	_, _ = io.WriteString(cfg.Output, s.r.name+" | "+line+"\n")
}

// takeAnnouncedFailure reports whether an event has announced a message. Printing the event itself would put it before
// the output that explains it.
func (s *watchdogSession) takeAnnouncedFailure(message string) (wasAnnounced bool) {
	s.readPendingEvents()
	i := slices.Index(s.failures, message)
	if i >= 0 {
		s.failures = slices.Delete(s.failures, i, i+1)
	}
	return i >= 0
}

func (s *watchdogSession) readStdout(line string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.copyLine(line, sourceStdout)
}

// portInErrorPattern matches the port in the errors of Node and Go (:3000), Ruby (port 3000) and Python ('::', 3000).
var portInErrorPattern = regexp.MustCompile(`(?::|port |', )(\d{4,5})\b`)

// readStderr copies a line of stderr, and notes an address that is in use.
func (s *watchdogSession) readStderr(line string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	source := sourceStderr
	line, isMarked := strings.CutPrefix(line, watchdogLineMark)
	if isMarked {
		source = sourceWatchdog
	}
	s.copyLine(line, source)
	if strings.Contains(line, "ddress already in use") || strings.Contains(line, "EADDRINUSE") {
		s.r.sawAddrInUse.Store(true)
		if found := portInErrorPattern.FindStringSubmatch(line); found != nil {
			s.wanted, _ = strconv.Atoi(found[1])
		}
	}
}
