package logs_test

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/logs"
	"github.com/weir-run/weir/test/support/programtest"
)

const maxBufferSize = 1 << 20 // as in the package

// sink records what is written to it. It can block and fail.
type sink struct {
	mu     sync.Mutex
	got    bytes.Buffer
	writes int
	fail   error
	gate   chan struct{} // if not nil, each write receives from it first
}

func (s *sink) Write(p []byte) (int, error) {
	if s.gate != nil {
		<-s.gate
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.writes++
	if s.fail != nil {
		return 0, s.fail
	}
	return s.got.Write(p)
}

func (s *sink) text() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.got.String()
}

func TestLinesAreWrittenTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &sink{}
		w := logs.New(s)
		defer func() { _ = w.Close() }()
		for i := range 100 {
			if n, err := fmt.Fprintf(w, "line %d\n", i); n == 0 || err != nil {
				t.Fatal(n, err)
			}
		}
		if s.text() != "" {
			t.Error("Write has called the sink")
		}
		synctest.Sleep(10 * time.Millisecond)
		if lines := strings.Count(s.text(), "\n"); lines != 100 || s.writes != 1 {
			t.Errorf("%d lines in %d writes", lines, s.writes)
		}
	})
}

func TestBusyLogIsWrittenLessOften(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &sink{}
		w := logs.New(s)
		defer func() { _ = w.Close() }()
		for i := range 1000 {
			_, _ = io.WriteString(w, "line\n")
			synctest.Sleep(time.Millisecond)
			if lines := strings.Count(s.text(), "\n"); i-lines >= 50 {
				t.Fatalf("%d lines after %d ms", lines, i+1)
			}
		}
		if s.writes > 21 {
			t.Errorf("%d writes in a second", s.writes)
		}
	})
}

func TestBatchedLinesWaitOnlyWhileTheyKeepComing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &sink{}
		w := logs.New(s)
		defer func() { _ = w.Close() }()
		want := ""
		write := func(to io.Writer, pause time.Duration) (waiting int) {
			line := fmt.Sprintln(len(want))
			want += line
			_, _ = io.WriteString(to, line)
			synctest.Sleep(pause)
			rest, ok := strings.CutPrefix(want, s.text())
			if !ok {
				t.Fatalf("out of order: %q", s.text())
			}
			return strings.Count(rest, "\n")
		}
		for i := range 600 {
			if waiting := write(w.Batched(), 100*time.Millisecond); waiting > 10 || i < 5 && waiting > 0 {
				t.Fatalf("%d of %d lines wait", waiting, i+1)
			}
		}
		if s.writes > 66 {
			t.Errorf("%d writes in a minute", s.writes)
		}
		write(w.Batched(), 0)
		if write(w, 50*time.Millisecond) > 0 {
			t.Error("an ordinary line waits for the batch")
		}
		time.Sleep(time.Second)
		if write(w.Batched(), 5*time.Millisecond) > 0 {
			t.Error("the first line after a pause waits")
		}
	})
}

func TestFlush(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &sink{}
		w := logs.New(s)
		w.Flush()
		start := time.Now()
		_, _ = io.WriteString(w, "one\n")
		w.Flush()
		if s.text() != "one\n" || time.Since(start) > 0 {
			t.Errorf("%q after %v", s.text(), time.Since(start))
		}
		_, _ = io.WriteString(w, "two\n")
		if err := w.Close(); err != nil || s.text() != "one\ntwo\n" {
			t.Errorf("%v, %q", err, s.text())
		}
	})
}

func TestAfterClose(t *testing.T) {
	s := &sink{}
	w := logs.New(s)
	_, _ = io.WriteString(w, "last\n")
	for range 2 {
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if n, err := io.WriteString(w, "late\n"); n != 0 || !errors.Is(err, os.ErrClosed) {
		t.Fatalf("Write after Close: %d, %v", n, err)
	}
	w.Flush()
	if s.text() != "last\n" {
		t.Fatalf("%q", s.text())
	}
}

func TestSlowSinkLosesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &sink{gate: make(chan struct{})}
		w := logs.New(s)
		line := append(bytes.Repeat([]byte{'x'}, 1023), '\n')
		const lines = 5 * maxBufferSize / 1024
		done := make(chan error)
		go func() {
			for range lines {
				if _, err := w.Write(line); err != nil {
					t.Error(err)
				}
			}
			done <- w.Close()
		}()
		for closed := false; !closed; {
			time.Sleep(100 * time.Millisecond)
			select {
			case s.gate <- struct{}{}:
			case err := <-done:
				closed = true
				if err != nil {
					t.Error(err)
				}
			}
		}
		if want := bytes.Repeat(line, lines); !bytes.Equal(s.got.Bytes(), want) || w.Dropped() > 0 {
			t.Errorf("the sink received %d bytes, want %d; %d lines dropped", s.got.Len(), len(want), w.Dropped())
		}
	})
}

// Nobody reads the log, and then somebody does again.
func TestStalledSink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &sink{gate: make(chan struct{})}
		w := logs.New(s)
		w.OnDropped = func(n uint64) { fmt.Fprintf(w, "%d log lines dropped\n", n) }
		line := append(bytes.Repeat([]byte{'x'}, 1023), '\n')
		const lines = 10 * maxBufferSize / 1024
		start := time.Now()
		for range lines {
			if n, err := w.Write(line); n != len(line) || err != nil {
				t.Fatal(n, err)
			}
		}
		if _, err := w.Write(bytes.Repeat(line, 3*maxBufferSize/1024)); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(start); took > 2*time.Second {
			t.Errorf("the writer was delayed by %v", took)
		}
		close(s.gate)
		time.Sleep(time.Second)
		if err := w.Close(); err != nil {
			t.Error(err)
		}
		text := s.text()
		received := strings.Count(text, "\n") - 1
		dropped := lines + 3*maxBufferSize/1024 - received
		if uint64(dropped) != w.Dropped() || dropped == 0 || !strings.HasSuffix(text, fmt.Sprintf("\n%d log lines dropped\n", dropped)) {
			t.Errorf("%d of %d lines dropped; the log ends in %q", dropped, lines, text[max(0, len(text)-60):])
		}
	})
}

func TestCloseDoesNotWaitForStalledSink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &sink{gate: make(chan struct{})}
		defer close(s.gate)
		w := logs.New(s)
		_, _ = io.WriteString(w, "never read\n")
		start := time.Now()
		if err := w.Close(); !errors.Is(err, logs.ErrStalled) || time.Since(start) > 5*time.Second {
			t.Errorf("Close() = %v after %v", err, time.Since(start))
		}
	})
}

// A Write that waits for space is completed.
func TestCloseWaitsForWriter(t *testing.T) {
	s := &sink{gate: make(chan struct{})}
	w := logs.New(s).WaitForSink()
	huge := bytes.Repeat([]byte("0123456789abcde\n"), 5*maxBufferSize/16)
	wrote := make(chan error, 1)
	go func() {
		_, err := w.Write(huge)
		wrote <- err
	}()
	s.gate <- struct{}{} // the first piece
	closed := make(chan error)
	go func() { closed <- w.Close() }()
	for {
		select {
		case s.gate <- struct{}{}:
			continue
		case err := <-closed:
			if err != nil || s.text() != string(huge) {
				t.Fatalf("Close() = %v after %d of %d bytes", err, len(s.text()), len(huge))
			}
		}
		break
	}
	if err := <-wrote; err != nil {
		t.Errorf("Write() = %v", err)
	}
}

// Concurrent writers write lines of any length, some larger than the buffer, to a
// pipe. Each line arrives complete, and those of a writer in order.
func TestLinesAreNeverMixed(t *testing.T) {
	r, pipe, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = r.Close() }()
	w := logs.New(pipe).WaitForSink()
	const writers = 8
	each := programtest.Rounds(20, 40, 1000)
	var all sync.WaitGroup
	var filler [writers][]byte
	for id := range writers {
		filler[id] = bytes.Repeat([]byte{byte('a' + id)}, 2*maxBufferSize)
		all.Go(func() {
			rng := rand.New(rand.NewPCG(uint64(id), 3))
			for i := range each {
				size := rng.IntN(300)
				switch rng.IntN(60) {
				case 0:
					size = maxBufferSize + rng.IntN(maxBufferSize)
				case 1, 2, 3:
					size = rng.IntN(maxBufferSize)
				}
				line := fmt.Appendf(nil, "%d %d %d %s\n", id, i, size, filler[id][:size])
				if n, err := w.Write(line); n != len(line) || err != nil {
					t.Errorf("Write() = %d, %v", n, err)
				}
			}
		})
	}
	go func() {
		all.Wait()
		if err := w.Close(); err != nil {
			t.Error(err)
		}
		_ = pipe.Close()
	}()
	var next [writers]int
	count := 0
	for lines := bufio.NewReaderSize(r, 4*maxBufferSize); ; count++ {
		line, err := lines.ReadSlice('\n')
		if errors.Is(err, io.EOF) && len(line) == 0 {
			break
		}
		var id, i, size int
		if _, serr := fmt.Sscanf(string(line[:min(len(line), 40)]), "%d %d %d ", &id, &i, &size); err != nil || serr != nil {
			t.Fatalf("%v, %v in a line of %d bytes", err, serr, len(line))
		}
		head := len(fmt.Sprintf("%d %d %d ", id, i, size))
		if i != next[id] || len(line) != head+size+1 || !bytes.Equal(line[head:head+size], filler[id][:size]) {
			t.Fatalf("line %d of writer %d, want %d; %d bytes, want %d", i, id, next[id], len(line), head+size+1)
		}
		next[id]++
	}
	if count != writers*each || w.Dropped() > 0 {
		t.Fatalf("%d lines, want %d; %d dropped", count, writers*each, w.Dropped())
	}
}

// While the sink fails, lines are lost but Write returns no error. When it works
// again, so does the Writer.
func TestFailingSink(t *testing.T) {
	full := errors.New("no space left")
	s := &sink{fail: full}
	w := logs.New(s)
	line := append(bytes.Repeat([]byte{'x'}, 999), '\n')
	for range 3000 { // more than is buffered
		if n, err := w.Write(line); n != len(line) || err != nil {
			t.Fatalf("Write() = %d, %v", n, err)
		}
	}
	w.Flush()
	if w.Dropped() != 3000 {
		t.Errorf("%d lines dropped", w.Dropped())
	}
	if !errors.Is(w.Err(), full) {
		t.Fatalf("Err() = %v", w.Err())
	}
	s.mu.Lock()
	s.fail = nil
	s.mu.Unlock()
	_, _ = io.WriteString(w, "again\n")
	if err := w.Close(); !errors.Is(err, full) {
		t.Errorf("Close() = %v, want the first error", err)
	}
	if s.text() != "again\n" {
		t.Errorf("%q", s.text())
	}
}

type shortSink struct{}

func (shortSink) Write(p []byte) (int, error) { return len(p) / 2, nil }

func TestShortWrite(t *testing.T) {
	w := logs.New(shortSink{})
	_, _ = io.WriteString(w, "half of it\n")
	if err := w.Close(); !errors.Is(err, io.ErrShortWrite) {
		t.Fatalf("Close() = %v", err)
	}
}

// As after the exit of a log collector.
func TestBrokenPipe(t *testing.T) {
	r, pipe, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	_ = r.Close()
	defer func() { _ = pipe.Close() }()
	w := logs.New(pipe)
	for range 100 {
		if _, err := w.Write(make([]byte, 100<<10)); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); !errors.Is(err, syscall.EPIPE) {
		t.Fatalf("Close() = %v, want a broken pipe", err)
	}
}

func TestCloseLeaksNoGoroutines(t *testing.T) {
	before := runtime.NumGoroutine()
	for range 50 {
		w := logs.New(io.Discard)
		_, _ = io.WriteString(w, "line\n")
		_ = w.Close()
	}
	programtest.WaitFor(t, "all goroutines have returned", func() error {
		if n := runtime.NumGoroutine(); n > before {
			return fmt.Errorf("%d goroutines, %d before", n, before)
		}
		return nil
	})
}

func TestWriteAllocatesNothing(t *testing.T) {
	w := logs.New(io.Discard)
	defer func() { _ = w.Close() }()
	line := bytes.Repeat([]byte{'x'}, 100)
	_, _ = w.Write(bytes.Repeat(line, 5000)) // let both buffers grow
	w.Flush()
	_, _ = w.Write(bytes.Repeat(line, 5000))
	w.Flush()
	if n := testing.AllocsPerRun(5000, func() { _, _ = w.Write(line) }); n != 0 {
		t.Errorf("%g allocations per Write", n)
	}
}

// FuzzWrites splits a text into random writes. The sink must receive the text.
func FuzzWrites(f *testing.F) {
	f.Add([]byte("one\ntwo\n"), uint64(1))
	f.Add(bytes.Repeat([]byte("0123456789\n"), 20_000), uint64(2))
	f.Fuzz(func(t *testing.T, text []byte, seed uint64) {
		rng := rand.New(rand.NewPCG(seed, seed))
		s := &sink{}
		w := logs.New(s)
		for rest := text; len(rest) > 0; {
			n := 1 + rng.IntN(len(rest))
			if m, err := w.Write(rest[:n]); m != n || err != nil {
				t.Fatal(m, err)
			}
			rest = rest[n:]
			switch rng.IntN(4) {
			case 0:
				w.Flush()
			case 1:
				_, _ = w.Write(nil)
			}
		}
		if err := w.Close(); err != nil || s.text() != string(text) {
			t.Fatalf("%v, %d of %d bytes", err, s.got.Len(), len(text))
		}
	})
}

const accessLine = "2026/11/21 02:00:00 GET /api/items/4711?verbose=1 - 200 OK - ContentLength: 1.2KB (0.0123s)\n"

// BenchmarkFile measures how long a request waits for its log line in a file, with
// and without Writer, with one goroutine and with 16 per CPU.
func BenchmarkFile(b *testing.B) {
	text := []byte(accessLine)
	direct := log.New(openFile(b), "", 0)
	writer := logs.New(openFile(b))
	defer func() { _ = writer.Close() }()
	buffered := log.New(writer, "", 0)
	for _, c := range []struct {
		name  string
		write func() error
	}{
		{"log.Logger", func() error { return direct.Output(2, accessLine) }},
		{"log.Logger with Writer", func() error { return buffered.Output(2, accessLine) }},
		{"Writer", func() error { _, err := writer.Write(text); return err }},
	} {
		b.Run(c.name, func(b *testing.B) {
			b.SetBytes(int64(len(accessLine)))
			b.ReportAllocs()
			for b.Loop() {
				_ = c.write()
			}
		})
		b.Run(c.name+"/parallel", func(b *testing.B) {
			b.SetParallelism(16)
			b.SetBytes(int64(len(accessLine)))
			b.ReportAllocs()
			b.RunParallel(func(pb *testing.PB) {
				for pb.Next() {
					_ = c.write()
				}
			})
		})
	}
}

func openFile(b *testing.B) *os.File {
	file, err := os.Create(filepath.Join(b.TempDir(), "log"))
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = file.Close() })
	return file
}
