package natsfile

import (
	"bytes"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// The tests of package jetstream read and damage the files of a real server.

func TestServerVersionIsKnown(t *testing.T) {
	out, err := exec.Command("go", "list", "-m", "-f", "{{with .Replace}}{{.}}{{else}}{{.Version}}{{end}}", "github.com/nats-io/nats-server/v2").Output()
	if err != nil {
		t.Fatal(err)
	}
	if version := strings.TrimSpace(string(out)); !slices.Contains(KnownVersions, version) {
		t.Errorf("go.mod has nats-server %s, whose private files may differ from those of %v; see the comment of KnownVersions", version, KnownVersions)
	}
}

func TestFirstSeqOfBlock(t *testing.T) {
	list := BlockList{Stream: StreamIn(t.TempDir(), "queue")}
	if err := os.MkdirAll(list.Stream.messageDir(), 0o700); err != nil {
		t.Fatal(err)
	}
	for n, seq := range []uint64{1, 100, 200, 300, 400, 500, 600, 700, 800, 900, 1000} {
		// Each file begins with a deleted record, so the second one has the first sequence number.
		record := make([]byte, recordHeaderSize+checksumSize)
		record[0] = byte(len(record))
		deleted := bytes.Clone(record)
		deleted[4], deleted[11] = 7, 0x40
		record[4], record[5] = byte(seq), byte(seq>>8)
		if err := os.WriteFile(list.Stream.blockPath(n+1), append(deleted, record...), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	const lastBlock = 0
	for seq, want := range map[uint64]uint64{1: 1, 50: 1, 199: 100, 200: 200, 999: 900, 1000: lastBlock, 2000: lastBlock} {
		if got, ok := list.FirstSeqOfBlock(seq); got != want || ok != (want != lastBlock) {
			t.Errorf("message %d: got the block at %d (%t), want %d", seq, got, ok, want)
		}
	}
}
