package jetstream

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/scale/queue/jetstream/embedded"
)

const queueDir = "jetstream/$G/streams/weir-queue"

func flipByte(t *testing.T, path string, offset int64) {
	t.Helper()
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	b := []byte{0}
	if _, err := f.ReadAt(b, offset); err != nil {
		t.Fatal(err)
	}
	b[0] ^= 0xff
	if _, err := f.WriteAt(b, offset); err != nil {
		t.Fatal(err)
	}
}

func fileSize(t *testing.T, path string) int64 {
	t.Helper()
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	return info.Size()
}

//test:slow
func TestDamagedDirectory(t *testing.T) {
	t.Parallel()
	const items, data = 1000, 10_000 // more than one file
	for _, test := range []struct {
		name       string
		damage     func(t *testing.T, msgs, stream, dir string)
		want       string // part of the error, or "" if the store opens
		lost       int    // number of lost items
		isReported bool   // as damage, with a copy of the file
	}{
		{"no damage", func(*testing.T, string, string, string) {}, "", 0, false},
		{"a flipped bit", func(t *testing.T, msgs, _, _ string) { flipByte(t, msgs+"/1.blk", 4<<20) }, "", 1, true},
		{"a flipped bit in the last file", func(t *testing.T, msgs, _, _ string) { flipByte(t, msgs+"/2.blk", 1000) }, "", 1, true},
		{"a flipped bit in the last file of a killed server", func(t *testing.T, msgs, _, dir string) {
			os.WriteFile(filepath.Join(dir, embedded.InUseMarkerFile), nil, 0o600)
			flipByte(t, msgs+"/2.blk", 1000)
		}, "", 1, true},
		{"a flipped bit and an incomplete end", func(t *testing.T, msgs, _, dir string) {
			os.WriteFile(filepath.Join(dir, embedded.InUseMarkerFile), nil, 0o600)
			flipByte(t, msgs+"/2.blk", 1000)
			os.Truncate(msgs+"/2.blk", fileSize(t, msgs+"/2.blk")-5)
		}, "", 2, true},
		{"pages that a failed sync has not written", func(t *testing.T, msgs, _, _ string) {
			block, _ := os.ReadFile(msgs + "/2.blk")
			clear(block[4096 : 8*4096])
			os.WriteFile(msgs+"/2.blk", block, 0o600)
		}, "", 4, true},
		{"a damaged length", func(t *testing.T, msgs, _, _ string) { flipByte(t, msgs+"/1.blk", 2) }, "", 1, true},
		{"a short file", func(t *testing.T, msgs, _, _ string) { os.Truncate(msgs+"/1.blk", fileSize(t, msgs+"/1.blk")-2*data) }, "", 2, true},
		{"a short last file", func(t *testing.T, msgs, _, _ string) { os.Truncate(msgs+"/2.blk", fileSize(t, msgs+"/2.blk")-5) }, "", 1, true},
		{"a short last file of a killed server", func(t *testing.T, msgs, _, dir string) {
			os.WriteFile(filepath.Join(dir, embedded.InUseMarkerFile), nil, 0o600)
			os.Truncate(msgs+"/2.blk", fileSize(t, msgs+"/2.blk")-5)
		}, "", 1, false},
		{"a short file of a killed server", func(t *testing.T, msgs, _, dir string) {
			os.WriteFile(filepath.Join(dir, embedded.InUseMarkerFile), nil, 0o600)
			os.Truncate(msgs+"/1.blk", fileSize(t, msgs+"/1.blk")&^4095-1)
		}, "", 1, true},
		{"a file whose last page was not written", func(t *testing.T, msgs, _, dir string) {
			os.WriteFile(filepath.Join(dir, embedded.InUseMarkerFile), nil, 0o600)
			os.Truncate(msgs+"/1.blk", fileSize(t, msgs+"/1.blk")&^4095)
		}, "", 1, false},
		{"a damaged description of the stream", func(t *testing.T, _, stream, _ string) { flipByte(t, stream+"/meta.inf", 20) }, "cannot be read", 0, false},
		{"a damaged description of a killed server", func(t *testing.T, _, stream, dir string) {
			os.WriteFile(filepath.Join(dir, embedded.InUseMarkerFile), nil, 0o600)
			os.Truncate(stream+"/meta.inf", 20)
		}, "cannot be read", 0, false},
		{"a kill between a description and its checksum", func(t *testing.T, _, stream, dir string) {
			os.WriteFile(filepath.Join(dir, embedded.InUseMarkerFile), nil, 0o600)
			os.WriteFile(stream+"/meta.sum", []byte("0123456789abcdef"), 0o600)
		}, "", 0, false},
		{"a wrong checksum without a kill", func(t *testing.T, _, stream, _ string) {
			os.WriteFile(stream+"/meta.sum", []byte("0123456789abcdef"), 0o600)
		}, "cannot be read", 0, false},
		{"no description of the stream", func(t *testing.T, _, stream, _ string) { os.Remove(stream + "/meta.inf") }, "cannot be read", 0, false},
		{"no stream", func(t *testing.T, _, stream, _ string) { os.RemoveAll(stream) }, "is missing", 0, false},
		{"a damaged index", func(t *testing.T, msgs, _, _ string) { flipByte(t, msgs+"/index.db", 20) }, "", 0, false},
		{"no index", func(t *testing.T, msgs, _, _ string) { os.Remove(msgs + "/index.db") }, "", 0, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			dir := t.TempDir()
			s := open(t, Config{Dir: dir})
			for i := range items {
				put(t, s, lane, fmt.Sprintf("%0*d", data, i))
			}
			fetch(t, s, lane, 1)[0].Retry(t.Context(), 0)
			s.Close()
			stream := filepath.Join(dir, queueDir)
			test.damage(t, stream+"/msgs", stream, dir)
			s, err := Open(t.Context(), Config{Dir: dir, Log: testLog(t)})
			if err == nil {
				defer s.Close()
			}
			if test.want != "" {
				if err == nil || !strings.Contains(err.Error(), test.want) || !strings.Contains(err.Error(), "backup") {
					t.Fatalf("got error %v, want %q and advice to use a backup", err, test.want)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			copies, _ := filepath.Glob(filepath.Join(dir, "weir-damaged-*"))
			if losses := s.Health().Losses["queue"]; (losses > 0) != test.isReported || len(copies) != losses {
				t.Errorf("got %d losses and the copies %v", losses, copies)
			}
			n := 0
			for n < items-test.lost {
				all := fetch(t, s, lane, 100)
				if len(all) == 0 {
					break
				}
				ack(t, all...)
				n += len(all)
			}
			if b := backlog(t, s, lane); n != items-test.lost || b.Items != 0 {
				t.Fatalf("got %d items and a backlog of %d, want %d and 0", n, b.Items, items-test.lost)
			}
		})
	}
}
