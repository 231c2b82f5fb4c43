package resource

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestPauseBetweenWalksFollowsTheNumberOfFiles(t *testing.T) {
	const files = 200
	d := &directoryUsage{path: t.TempDir(), size: 1 << 20}
	for i := range files {
		if err := os.Mkdir(filepath.Join(d.path, fmt.Sprint(i)), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	before := time.Now()
	if _, err := d.Read(nil); err != nil {
		t.Fatal(err)
	}
	if ended := d.next.Add(-files * walkDelayPerFile); ended.Before(before) || ended.After(time.Now()) {
		t.Errorf("the next walk is in %s, want %s", time.Until(d.next), files*walkDelayPerFile)
	}
}
