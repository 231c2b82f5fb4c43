package process

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
)

// writes records each Write.
type writes struct{ all []string }

func (w *writes) Write(p []byte) (int, error) {
	w.all = append(w.all, string(p))
	return len(p), nil
}

func TestCopyLines(t *testing.T) {
	brackets := func(dst, line []byte) []byte {
		return append(append(append(dst, '<'), line...), ">\n"...)
	}
	for _, c := range []struct {
		name, in string
		max      int
		format   func(dst, line []byte) []byte
		want     []string
	}{
		{"empty", "", 8, nil, nil},
		{"lines", "a\nbc\n\nd\n", 8, nil, []string{"a\n", "bc\n", "\n", "d\n"}},
		{"last line without newline", "a\nb", 8, nil, []string{"a\n", "b\n"}},
		{"exactly max", "12345678\n12345678\n", 8, nil, []string{"12345678\n", "12345678\n"}},
		{"one byte more", "123456789\nx\n", 8, nil, []string{"12345678\n", "9\n", "x\n"}},
		{"twice max", "1234567812345678\nx\n", 8, nil, []string{"12345678\n", "12345678\n", "x\n"}},
		{"long without newline", "1234567812", 8, nil, []string{"12345678\n", "12\n"}},
		{"whole characters", "a€€😀b\n", 5, nil, []string{"a€\n", "€\n", "😀b\n"}},
		{"character longer than max", "€\n", 2, nil, []string{"\xe2\x82\n", "\xac\n"}},
		{"format", "a\n\nb", 1, brackets, []string{"<a>\n", "<>\n", "<b>\n"}},
		{"binary", "\xff\x00\r\n", 8, nil, []string{"\xff\x00\r\n"}},
		{"no limit", strings.Repeat("x", 1<<20) + "\ny", -1, nil, []string{strings.Repeat("x", 1<<20) + "\n", "y\n"}},
	} {
		for how, src := range map[string]io.Reader{
			"at once":        strings.NewReader(c.in),
			"byte by byte":   iotest.OneByteReader(strings.NewReader(c.in)),
			"EOF with bytes": iotest.DataErrReader(strings.NewReader(c.in)),
		} {
			var w writes
			if err := CopyLines(&w, src, c.max, c.format); err != nil || !slices.Equal(w.all, c.want) {
				t.Errorf("%s, %s: %d writes %.200q, %v, want %.200q", c.name, how, len(w.all), w.all, err, c.want)
			}
		}
	}
}

// The memory for a line without end is limited.
func TestCopyLinesSplitsEndlessLine(t *testing.T) {
	const length, max = 100 << 20, 64 << 10
	line := bytes.Repeat([]byte("x"), 1<<20)
	var pieces, total int
	count := func(dst, line []byte) []byte {
		if len(line) > max {
			t.Fatalf("a piece of %d bytes", len(line))
		}
		pieces++
		total += len(line)
		return dst
	}
	got := testing.AllocsPerRun(1, func() {
		pieces, total = 0, 0
		if err := CopyLines(io.Discard, io.LimitReader(forever(line), length), max, count); err != nil {
			t.Fatal(err)
		}
	})
	if total != length || pieces != length/max {
		t.Errorf("%d bytes in %d pieces", total, pieces)
	}
	if got > 50 {
		t.Errorf("%v allocations", got)
	}
}

type forever []byte

func (b forever) Read(p []byte) (int, error) { return copy(p, b), nil }

// A process that logs must not block because the log cannot be written.
func TestCopyLinesReadsAllIfWritesFail(t *testing.T) {
	broken := errors.New("broken writer")
	src := strings.NewReader("a\nb\nc\n" + strings.Repeat("d", 1<<20))
	w := &failing{err: broken, after: 1}
	if err := CopyLines(w, src, 100, nil); !errors.Is(err, broken) {
		t.Error(err)
	}
	if src.Len() > 0 || w.writes != 2 {
		t.Errorf("%d bytes unread, %d writes", src.Len(), w.writes)
	}
}

type failing struct {
	err           error
	after, writes int
}

func (f *failing) Write(p []byte) (int, error) {
	f.writes++
	if f.writes > f.after {
		return 0, f.err
	}
	return len(p), nil
}

func TestCopyLinesReturnsReadError(t *testing.T) {
	broken := errors.New("broken reader")
	var w writes
	err := CopyLines(&w, io.MultiReader(strings.NewReader("a\nb"), iotest.ErrReader(broken)), 8, nil)
	if !errors.Is(err, broken) || !slices.Equal(w.all, []string{"a\n", "b\n"}) {
		t.Errorf("%q, %v", w.all, err)
	}
}

// The lines do not depend on how the input is divided into reads.
func FuzzCopyLines(f *testing.F) {
	f.Add([]byte("a\nbc\n\nd"), 3, uint64(1))
	f.Add([]byte("12345678\n123456789\n"), 8, uint64(2))
	f.Add([]byte(strings.Repeat("x", 40000)+"\n"), 0, uint64(3))
	f.Fuzz(func(t *testing.T, in []byte, max int, seed uint64) {
		var want []string
		for _, line := range bytes.SplitAfter(in, []byte("\n")) {
			text := strings.TrimSuffix(string(line), "\n")
			if len(line) == 0 {
				continue
			}
			for max > 0 && len(text) > max {
				n := completeRunesLength([]byte(text[:max]))
				want = append(want, text[:n]+"\n")
				text = text[n:]
			}
			want = append(want, text+"\n")
		}
		random := rand.New(rand.NewPCG(seed, 0))
		var w writes
		err := CopyLines(&w, &chunks{in, random}, max, nil)
		if err != nil || !slices.Equal(w.all, want) {
			t.Fatalf("%q, %v, want %q", w.all, err, want)
		}
	})
}

// chunks returns its bytes in reads of random length.
type chunks struct {
	left   []byte
	random *rand.Rand
}

func (c *chunks) Read(p []byte) (int, error) {
	if len(c.left) == 0 {
		return 0, io.EOF
	}
	n := copy(p[:min(len(p), c.random.IntN(len(c.left)+1))], c.left)
	c.left = c.left[n:]
	return n, nil
}
