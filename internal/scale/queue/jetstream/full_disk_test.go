package jetstream

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/scale/queue/jetstream/embedded"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// mountSmallDisk mounts a file system of 32 MiB.
func mountSmallDisk(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	if out, err := exec.Command("mount", "-t", "tmpfs", "-o", "size=32m", "tmpfs", dir).CombinedOutput(); err != nil {
		t.Skipf("mounting a file system needs root: %s", out)
	}
	t.Cleanup(func() {
		if out, err := exec.Command("umount", "-l", dir).CombinedOutput(); err != nil {
			t.Errorf("%s", out)
		}
	})
	return dir
}

//test:slow
func TestFullDiskKeepsReserveForRecords(t *testing.T) {
	t.Parallel()
	dir := mountSmallDisk(t)
	s := open(t, Config{Dir: dir, Reserve: 28 << 20})
	data := strings.Repeat("x", 64<<10)
	stored := 0
	for ; ; stored++ {
		_, _, err := s.Put(t.Context(), lane, []byte(data), "")
		if errors.Is(err, storage.ErrFull) {
			t.Log(err)
			break
		} else if err != nil {
			t.Fatal(err)
		}
	}
	if stored < 200 {
		t.Fatalf("got %d items until the disk was full, want at least 200", stored)
	}
	for i := range stored {
		d := fetch(t, s, lane, 1)[0]
		if err := s.Save(t.Context(), newID(d.Item().Seq), []byte(data[:4<<10]), time.Hour); err != nil {
			t.Fatalf("save record %d: %v", i, err)
		}
		ack(t, d)
	}
	waitFor(t, "there is enough space again", func() bool {
		_, _, err := s.Put(t.Context(), lane, []byte(data), "")
		return err == nil
	})
}

//test:slow
func TestRecordsDoNotFillTheDisk(t *testing.T) {
	t.Parallel()
	s := open(t, Config{Dir: mountSmallDisk(t), Reserve: embedded.MinDiskReserve})
	if _, err := s.js.Publish(t.Context(), s.subject(lane), []byte("accepted before the disk was full")); err != nil {
		t.Fatal(err)
	}
	for seq := range uint64(800) {
		if err := s.Save(t.Context(), newID(seq+1), make([]byte, 64<<10), time.Hour); err != nil {
			t.Fatalf("save record %d: %v", seq, err)
		}
	}
	put(t, s, lane, "its callback")
	for range 2 {
		ack(t, fetch(t, s, lane, 1)[0])
	}
	waitFor(t, "an empty queue keeps the reserve", func() bool { return errors.Is(embeddedCallsOf(s).server.CheckDisk(t.Context(), 1), storage.ErrFull) })
}

//test:slow
func TestOldResultsKeepNoCallOut(t *testing.T) {
	t.Parallel()
	dir := mountSmallDisk(t)
	if out, err := exec.Command("mount", "-o", "remount,size=200m", dir).CombinedOutput(); err != nil {
		t.Fatalf("%s", out)
	}
	s := open(t, Config{Dir: dir})
	for range 250 {
		seq := put(t, s, lane, "a call")
		if err := s.Save(t.Context(), newID(seq), make([]byte, 1<<20), time.Hour); err != nil {
			t.Fatal(err)
		}
		ack(t, fetch(t, s, lane, 1)[0])
	}
	if info, _ := s.outcomes.records.Info(t.Context()); info.State.Msgs < 50 {
		t.Errorf("only %d results are left", info.State.Msgs)
	}
}

//test:slow
func TestFullDiskLosesNothing(t *testing.T) {
	t.Parallel()
	dir := mountSmallDisk(t)
	s := open(t, Config{Dir: dir, Reserve: -1 << 40}) // no reserve: writes of the server fail
	padding := strings.Repeat("x", 64<<10)
	stored := map[string]bool{}
	try := func(text string) error {
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		_, _, err := s.Put(ctx, lane, []byte(text+" "+padding), "")
		if err == nil {
			stored[text] = true
		} else if !errors.Is(err, storage.ErrUnavailable) && !errors.Is(err, storage.ErrFull) {
			t.Fatal(err)
		}
		return err
	}
	for round := range 3 {
		for i := 0; try(fmt.Sprintf("%d.%d", round, i)) == nil; i++ {
		}
		if h := s.Health(); !h.Unavailable || !strings.Contains(h.Cause.Error(), "no space left on device); check the disk") {
			t.Errorf("got the health %+v", h)
		}
		// The recovery needs space for the copy of a block.
		if out, err := exec.Command("mount", "-o", fmt.Sprintf("remount,size=%dm", 42+10*round), dir).CombinedOutput(); err != nil {
			t.Fatalf("%s", out)
		}
		waitFor(t, "the store can write again", func() bool { return try(fmt.Sprintf("after %d", round)) == nil })
		for _, d := range fetch(t, s, lane, 40) {
			text, _, _ := strings.Cut(string(d.Item().Data), " x")
			delete(stored, text)
			ack(t, d)
		}
	}
	for len(stored) > 0 {
		all := fetch(t, s, lane, 100)
		if len(all) == 0 {
			t.Fatalf("lost items: %v", stored)
		}
		for _, d := range all {
			text, _, _ := strings.Cut(string(d.Item().Data), " x")
			delete(stored, text)
		}
		ack(t, all...)
	}
}
