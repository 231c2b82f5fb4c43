package room

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"time"

	"github.com/google/renameio/v2"
)

const (
	peakMemoryFileVersion = 1
	// A larger file or size is damaged. Sums of such sizes could overflow.
	maxPeakMemoryFileSize, maxCachedPeakMemory = 4 << 20, 1 << 46
	// peakMemoryWriteInterval is the least time between two writes, because sizes change with every run.
	peakMemoryWriteInterval = 10 * time.Second
)

// peakMemoryFile is the stored format.
type peakMemoryFile struct {
	Version int `json:"version"`
	// Peaks has bytes by program.Definition.SizeKey. The smallest sizes are left out, so that old data never causes a refusal.
	Peaks map[string]int64 `json:"peaks"`
}

// peakMemoryCache keeps the sizes of one stack's programs across restarts of weir. Nothing else depends on its file.
type peakMemoryCache struct {
	path    string // "" if there is no directory for it
	peaks   map[string]int64
	unsaved chan map[string]int64
}

// openPeakMemoryCache ignores a file that it cannot use. Several stacks may share dir.
func openPeakMemoryCache(dir, stack string) *peakMemoryCache {
	c := &peakMemoryCache{unsaved: make(chan map[string]int64, 1)}
	stack, err := filepath.Abs(stack)
	if dir == "" || err != nil {
		return c
	}
	c.path = filepath.Join(dir, "sizes", fmt.Sprintf("%.8x.json", sha256.Sum256([]byte(stack))))
	if info, err := os.Stat(c.path); err != nil || !info.Mode().IsRegular() || info.Size() > maxPeakMemoryFileSize {
		return c
	}
	var file peakMemoryFile
	if text, err := os.ReadFile(c.path); err == nil && json.Unmarshal(text, &file) == nil && file.Version == peakMemoryFileVersion {
		c.peaks = file.Peaks
		maps.DeleteFunc(c.peaks, func(_ string, size int64) bool { return size <= 0 || size > maxCachedPeakMemory })
	}
	return c
}

// cachePeakMemory passes the sizes of the present functions to SaveSizes.
func (sc *Scheduler) cachePeakMemory() {
	c, peaks := sc.sizes, map[string]int64{}
	for _, f := range sc.functions {
		if f.memory.peak > 0 {
			peaks[f.memory.sizeKey] = f.memory.peak
		}
	}
	if c.path == "" || maps.Equal(peaks, c.peaks) {
		return
	}
	c.peaks = peaks
	select {
	case <-c.unsaved:
	default:
	}
	c.unsaved <- peaks
}

// SaveSizes writes the changes until Close. It no longer pauses when done is closed. It needs no lock.
func (sc *Scheduler) SaveSizes(done <-chan struct{}) {
	told := false
	for peaks := range sc.sizes.unsaved {
		if err := sc.sizes.write(peaks); err != nil && !told {
			told = true
			sc.cfg.Log.Info("weir cannot store the sizes of the programs, so it measures them again after a restart: set WEIR_DATA_DIR to a writable directory", "error", err)
		}
		select {
		case <-time.After(peakMemoryWriteInterval):
		case <-done:
		}
	}
}

// Close follows the last round.
func (sc *Scheduler) Close() {
	sc.cachePeakMemory()
	close(sc.sizes.unsaved)
}

func (c *peakMemoryCache) write(peaks map[string]int64) error {
	dir := filepath.Dir(c.path)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	text, err := json.Marshal(peakMemoryFile{peakMemoryFileVersion, peaks})
	if err != nil {
		return err
	}
	return renameio.WriteFile(c.path, text, 0o600, renameio.WithTempDir(dir))
}
