package progress

import (
	"strings"
	"testing"
	"time"
	"unicode"
	"unicode/utf8"
)

var start = time.Unix(1e9, 0)

func TestReportsReachOtherInstances(t *testing.T) {
	here, there := NewBoard(1), NewBoard(2)
	here.Set(7, "frame 1", start)
	here.Set(7, " frame\t2\r\n\x1b[1mof 9\n", start.Add(time.Second))
	otherClock := start.Add(time.Hour)
	there.Receive(here.Snapshot(start.Add(3*time.Second)), otherClock)
	if got := there.Latest(7, otherClock.Add(time.Second)); got == nil || *got != (Report{Text: "frame 2 [1mof 9", AgeSeconds: 3}) {
		t.Errorf("got %+v", got)
	}
	there.ForgetSilentInstances(otherClock.Add(snapshotTTL + time.Second))
	if got := there.Latest(7, otherClock); got != nil {
		t.Errorf("a silent instance still has %+v", got)
	}
}

func TestSnapshotFitsIntoANotification(t *testing.T) {
	b := NewBoard(1)
	for a := range Attempt(5000) {
		b.Set(a, strings.Repeat("x", MaxTextSize), start)
	}
	if size := len(b.Snapshot(start)); size > maxSnapshotSize || size < maxSnapshotSize*9/10 {
		t.Errorf("%d bytes", size)
	}
}

func FuzzReceive(f *testing.F) {
	b := NewBoard(1)
	b.Set(7, "x"+strings.Repeat("ü", MaxTextSize), start)
	f.Add(b.Snapshot(start))
	f.Add([]byte("instanceattempt.age.....\xff\xff\x00"))
	f.Fuzz(func(t *testing.T, data []byte) {
		b := NewBoard(2)
		b.Receive(data, start)
		for _, s := range b.peers {
			for _, e := range s.entries {
				if len(e.text) > MaxTextSize || !utf8.ValidString(e.text) || strings.ContainsFunc(e.text, unicode.IsControl) {
					t.Errorf("%q", e.text)
				}
			}
		}
	})
}
