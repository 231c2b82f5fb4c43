package scrape

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"sync"
)

var errCutOff = errors.New("unexpected end of the metrics")

// sample is one line of Prometheus' text format. label is the value of its first label, up to any escaped quote, or nil.
type sample struct {
	name, label []byte
	value       float64
}

// sampleList parses as much of that format as Counters need, and reuses its memory. Every pod is read
// once a second, so Prometheus' own parser and its garbage would be the leader's largest cost.
type sampleList struct {
	text    bytes.Buffer
	samples []sample
}

var sampleLists = sync.Pool{New: func() any { return new(sampleList) }}

// maxPooledText is several times the response of fwatchdog. The memory for a larger one is not kept.
const maxPooledText = 64 << 10

func (l *sampleList) release() {
	if l.text.Cap() <= maxPooledText {
		sampleLists.Put(l)
	}
}

// read replaces the samples.
func (l *sampleList) read(r io.Reader) error {
	l.text.Reset()
	l.samples = l.samples[:0]
	if _, err := l.text.ReadFrom(r); err != nil {
		return err
	}
	for line := range bytes.Lines(l.text.Bytes()) {
		if line[len(line)-1] != '\n' {
			return errCutOff
		}
		line = bytes.TrimSpace(line)
		if len(line) == 0 || line[0] == '#' {
			continue
		}
		s, ok := parseSample(line)
		if !ok {
			return fmt.Errorf("%.40q is not a metric", line)
		}
		l.samples = append(l.samples, s)
	}
	return nil
}

func parseSample(line []byte) (s sample, ok bool) {
	s.name, line = splitAtAny(line, "{ \t")
	if labels, rest, found := bytes.CutLast(line, []byte("}")); found {
		_, quoted, _ := bytes.Cut(labels, []byte(`"`))
		s.label, _ = splitAtAny(quoted, `"`)
		line = rest
	}
	number, _ := splitAtAny(bytes.TrimSpace(line), " \t") // a timestamp may follow
	var err error
	s.value, err = strconv.ParseFloat(string(number), 64)
	return s, err == nil
}

func splitAtAny(text []byte, chars string) (before, rest []byte) {
	if i := bytes.IndexAny(text, chars); i >= 0 {
		return text[:i], text[i:]
	}
	return text, nil
}

func (l *sampleList) has(name string) bool {
	return slices.ContainsFunc(l.samples, func(s sample) bool { return string(s.name) == name })
}

// sum adds the plausible values of a metric. counts selects them by their first label, and may be nil.
func (l *sampleList) sum(name string, counts func(label string) bool) (total float64) {
	for _, s := range l.samples {
		plausible := s.value > 0 && s.value < 1e18
		if !plausible || string(s.name) != name {
			continue
		}
		if counts == nil || s.label == nil || counts(string(s.label)) {
			total += s.value
		}
	}
	return total
}
