package local

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"time"
)

const (
	sizesVersion = 1
	// A larger file or size is damaged. Sums of such sizes could overflow.
	maxSizesFile, maxCachedSize = 4 << 20, 1 << 46
	// sizesWriteInterval is the least time between two writes, because sizes change with every run.
	sizesWriteInterval = 10 * time.Second
)

// sizesFile is the stored format.
type sizesFile struct {
	Version int `json:"version"`
	// Peaks has bytes by definition.sizeKey. The smallest sizes are left out, so that old data never causes a refusal.
	Peaks map[string]int64 `json:"peaks"`
}

// sizeCache keeps the sizes of one stack's programs across restarts of weir. Nothing else depends on its file.
type sizeCache struct {
	path    string           // "" if there is no directory for it
	peaks   map[string]int64 // protected by the Provider's mu
	unsaved chan map[string]int64
}

// openSizeCache ignores a file that it cannot use. Several stacks may share dir.
func openSizeCache(dir, stack string) *sizeCache {
	c := &sizeCache{unsaved: make(chan map[string]int64, 1)}
	stack, err := filepath.Abs(stack)
	if dir == "" || err != nil {
		return c
	}
	c.path = filepath.Join(dir, "sizes", fmt.Sprintf("%.8x.json", sha256.Sum256([]byte(stack))))
	if info, err := os.Stat(c.path); err != nil || !info.Mode().IsRegular() || info.Size() > maxSizesFile {
		return c
	}
	var file sizesFile
	if text, err := os.ReadFile(c.path); err == nil && json.Unmarshal(text, &file) == nil && file.Version == sizesVersion {
		c.peaks = file.Peaks
		maps.DeleteFunc(c.peaks, func(_ string, size int64) bool { return size <= 0 || size > maxCachedSize })
	}
	return c
}

// sizeKey changes with the command and the variables, which may select another model.
func (d *definition) sizeKey() string {
	return fmt.Sprintf("%s %.8x", d.ref, sha256.Sum256(fmt.Appendf(nil, "%q %q", d.directory, d.environment)))
}

// rememberSizes passes the sizes of the present functions to sizeCache.run. The caller holds mu.
func (p *Provider) rememberSizes() {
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
func (c *sizeCache) run(log *slog.Logger, done <-chan struct{}) {
	told := false
	for peaks := range c.unsaved {
		if err := c.write(peaks); err != nil && !told {
			told = true
			log.Info("weir cannot store the sizes of the programs, so it measures them again after a restart: set WEIR_DATA_DIR to a writable directory", "error", err)
		}
		select {
		case <-time.After(sizesWriteInterval):
		case <-done:
		}
	}
}

func (c *sizeCache) write(peaks map[string]int64) error {
	dir := filepath.Dir(c.path)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	f, err := os.CreateTemp(dir, "new-")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	if err := errors.Join(json.NewEncoder(f).Encode(sizesFile{sizesVersion, peaks}), f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), c.path)
}
