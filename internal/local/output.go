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

// Limits for the last output of a replica, which is logged when it exits.
const (
	maxOutputTailLines      = 10
	maxOutputTailLineLength = 300
	// maxErrorLines is how many lines of a Command's stderr the status shows after a failed start.
	maxErrorLines = 5
)

// lineWriter is an io.Writer for one complete line at a time.
type lineWriter func(line string)

func (w lineWriter) Write(line []byte) (int, error) {
	w(strings.TrimSuffix(string(line), "\n"))
	return len(line), nil
}

// linePrefix matches what the setting prefix_logs puts before a line: the time, and for the handler its stream.
var linePrefix = regexp.MustCompile(`^\d{4}/\d\d/\d\d \d\d:\d\d:\d\d (?:(stdout|stderr): )?`)

// copyLine records a line of the process, and copies it to weir's output. For a Command, it returns the text of
// a line that the command has written. The caller holds mu.
func (s *watchdogSession) copyLine(line string) (text string) {
	cfg := &s.r.workload.provider.cfg
	s.r.workload.history.add(s.r.name, line)
	if cfg.Command != nil {
		prefix := linePrefix.FindStringSubmatch(line)
		if prefix != nil && prefix[1] != "" {
			text = line[len(prefix[0]):]
			// Servers word the error of a port in many ways, and some write it to stdout.
			s.namesOwnPort = s.namesOwnPort || !s.listens && slices.ContainsFunc(cfg.Command.OwnPorts, func(port int) bool {
				return strings.Contains(text, strconv.Itoa(port))
			})
		}
		if prefix != nil && cfg.Command.hasBriefOutput() {
			line = line[len(prefix[0]):]
			if prefix[1] == "" && !s.takeAnnouncedFailure(line) {
				return ""
			}
		}
	}
	_, _ = io.WriteString(cfg.Output, s.r.name+" | "+line+"\n")
	return text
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
	s.copyLine(line)
}

// portInErrorPattern matches the port in the errors of Node and Go (:3000), Ruby (port 3000) and Python ('::', 3000).
var portInErrorPattern = regexp.MustCompile(`(?::|port |', )(\d{4,5})\b`)

// readStderr copies a line of stderr, and keeps what may explain a failure.
func (s *watchdogSession) readStderr(line string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.readLegacyEvent(line)
	text := s.copyLine(line)
	s.last = appendToTail(s.last, line, maxOutputTailLines)
	if text != "" && text[0] != ' ' && text[0] != '\t' { // not the frames of a stack trace
		s.errors = appendToTail(s.errors, text, maxErrorLines)
	}
	if strings.Contains(line, "ddress already in use") || strings.Contains(line, "EADDRINUSE") {
		s.r.sawAddrInUse.Store(true)
		if found := portInErrorPattern.FindStringSubmatch(line); found != nil {
			s.wanted, _ = strconv.Atoi(found[1])
		}
	}
}

func appendToTail(lines []string, line string, limit int) []string {
	return append(lines[max(0, len(lines)+1-limit):], line[:min(len(line), maxOutputTailLineLength)])
}

// briefOutput returns lines without their prefixes, and without those that fwatchdog writes at every exit.
func briefOutput(lines []string) (brief []string) {
	for _, line := range lines {
		text := linePrefix.ReplaceAllString(line, "")
		if !strings.HasPrefix(text, "Removing lock-file") && !strings.HasPrefix(text, "Exiting. Active connections") {
			brief = append(brief, text)
		}
	}
	return brief
}

// lastOutput returns the last lines of stderr, without those before the handler's start. The caller holds mu.
func (s *watchdogSession) lastOutput() []string {
	text := s.beforeHandler[:min(len(s.beforeHandler), maxOutputTailLineLength/2)] // the lines are cut
	i := slices.IndexFunc(s.last, func(line string) bool { return text != "" && strings.Contains(line, text) })
	return s.last[min(i+1, max(0, len(s.last)-1)):]
}
