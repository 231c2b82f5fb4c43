package cli

import (
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"github.com/schollz/progressbar/v3"
	"golang.org/x/term"

	"github.com/weir-run/weir/internal/command/dataset"
)

const (
	// A terminal's bar is drawn every barRedrawInterval, and a log gets a line every progressInterval.
	barRedrawInterval = 200 * time.Millisecond
	progressInterval  = 10 * time.Second
	// rateWindow is the time over which the rate is measured.
	rateWindow = 30 * time.Second
)

func isTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// progressScreen shows the progress of a dataset, and keeps other lines from mixing with the bar.
type progressScreen struct {
	to       io.Writer
	terminal bool

	mu  sync.Mutex
	bar *progressbar.ProgressBar // nil until it is drawn
}

func newProgressScreen(to io.Writer) *progressScreen {
	return &progressScreen{to: to, terminal: isTerminal(to)}
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

// barClearingWriter returns a writer that clears the bar first if to shares the terminal with it.
func (s *progressScreen) barClearingWriter(to io.Writer) io.Writer {
	if to != s.to && !isTerminal(to) {
		return to
	}
	return writerFunc(func(p []byte) (int, error) {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.bar != nil {
			_ = s.bar.Clear()
		}
		return to.Write(p)
	})
}

func (s *progressScreen) notef(format string, args ...any) {
	_ = printLine(s.barClearingWriter(s.to), "weir: "+format, args...) // there is no other place to report it
}

// show displays the progress until stop is called.
func (s *progressScreen) show(read func() dataset.Progress) (stop func()) {
	done := make(chan struct{})
	var showing sync.WaitGroup
	showing.Go(func() {
		var rate rateMeter
		logged := time.Now()
		for tick := time.Tick(barRedrawInterval); ; {
			select {
			case <-done:
				return
			case now := <-tick:
				p := read()
				if text := progressText(p, rate.add(now, p.Done-p.Earlier)); s.terminal {
					s.draw(p, text)
				} else if now.Sub(logged) >= progressInterval {
					logged = now
					s.notef("%s", text)
				}
			}
		}
	})
	return func() {
		close(done)
		showing.Wait()
		_, _ = s.barClearingWriter(s.to).Write(nil)
	}
}

func (s *progressScreen) draw(p dataset.Progress, text string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	// The bar is never full, because it would not be drawn any more if the input went on.
	size := max(p.Total, p.Read, p.Done) + 1
	if s.bar == nil {
		s.bar = progressbar.NewOptions(size, progressbar.OptionSetWriter(s.to), progressbar.OptionSetWidth(10), progressbar.OptionSetRenderBlankState(true),
			progressbar.OptionSetPredictTime(false), progressbar.OptionSetElapsedTime(false), progressbar.OptionShowDescriptionAtLineEnd())
	}
	s.bar.ChangeMax(size)
	s.bar.Describe(text)
	_ = s.bar.Set(p.Done)
}

func progressText(p dataset.Progress, perSecond float64) string {
	total := fmt.Sprint(p.Total)
	if p.Total == 0 {
		total = fmt.Sprint(p.Read, "+")
	}
	text := fmt.Sprintf("%d of %s done, %d failed", p.Done, total, p.Failed)
	if p.Retrying > 0 {
		text += fmt.Sprintf(", %d retrying", p.Retrying)
	}
	text += fmt.Sprintf(", %.1f/s", perSecond)
	// The rate says nothing about calls that wait for a retry.
	if p.Total > 0 && perSecond > 0 && p.Done+p.Retrying < p.Total {
		text += fmt.Sprintf(", %s left", time.Duration(float64(p.Total-p.Done)/perSecond)*time.Second)
	}
	return text
}

// rateMeter measures the results per second.
type rateMeter struct{ samples []rateSample }

type rateSample struct {
	at   time.Time
	done int
}

func (m *rateMeter) add(now time.Time, done int) (perSecond float64) {
	m.samples = append(m.samples, rateSample{now, done})
	// If results are rare, the last one stays in the window.
	for len(m.samples) > 2 && now.Sub(m.samples[1].at) >= rateWindow && (m.samples[1].done < done || m.samples[0].done == done) {
		m.samples = m.samples[1:]
	}
	first := m.samples[0]
	return float64(done-first.done) / max(now.Sub(first.at), barRedrawInterval).Seconds()
}
