package local

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"log/slog"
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
	// Peaks has bytes by functionDefinition.peakMemoryCacheKey. The smallest sizes are left out, so that old data never causes a refusal.
	Peaks map[string]int64 `json:"peaks"`
}

// peakMemoryCache keeps the sizes of one stack's programs across restarts of weir. Nothing else depends on its file.
type peakMemoryCache struct {
	path    string           // "" if there is no directory for it
	peaks   map[string]int64 // protected by the Provider's mu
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

// peakMemoryCacheKey changes with the command and the variables, which may select another model.
func (d *functionDefinition) peakMemoryCacheKey() string {
	return fmt.Sprintf("%s %.8x", d.ref, sha256.Sum256(fmt.Appendf(nil, "%q %q", d.directory, d.environment)))
}

// cachePeakMemory passes the sizes of the present functions to peakMemoryCache.run. The caller holds mu.
func (p *Provider) cachePeakMemory() {
	c, peaks := p.sizes, map[string]int64{}
	for _, w := range p.functions {
		if w.memory.peak > 0 {
			peaks[w.memory.sizeKey] = w.memory.peak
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

// run writes the changes until unsaved is closed. It no longer pauses when done is closed.
func (c *peakMemoryCache) run(log *slog.Logger, done <-chan struct{}) {
	told := false
	for peaks := range c.unsaved {
		if err := c.write(peaks); err != nil && !told {
			told = true
			log.Info("weir cannot store the sizes of the programs, so it measures them again after a restart: set WEIR_DATA_DIR to a writable directory", "error", err)
		}
		select {
		case <-time.After(peakMemoryWriteInterval):
		case <-done:
		}
	}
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
