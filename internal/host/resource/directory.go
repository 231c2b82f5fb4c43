package resource

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"
	"time"
)

// directoryUsage is the space that the files in a directory take, compared with a size that
// the file system does not enforce. The kubelet measures an emptyDir in the same way.
type directoryUsage struct {
	path string
	size uint64

	used uint64
	next time.Time // used is reused until then
}

const (
	// maxWalkEntries and maxWalkDepth limit a walk. Further files are not counted.
	maxWalkEntries = 100_000
	maxWalkDepth   = 32
	// walkDelayPerFile passes for each file before the next walk, so that many files cost about 1 % of a
	// processor. A walk's duration would be a bad measure, because a busy machine may interrupt it.
	walkDelayPerFile = 500 * time.Microsecond
)

func (d *directoryUsage) Read(dst []Sample) ([]Sample, error) {
	if !time.Now().Before(d.next) {
		entries := maxWalkEntries
		used, err := diskUsage(d.path+"/.", maxWalkDepth, &entries) // path itself may be a link
		if err != nil {
			return dst, fmt.Errorf("size of the files: %w", err)
		}
		d.used, d.next = used, time.Now().Add(time.Duration(maxWalkEntries-entries)*walkDelayPerFile)
	}
	return append(dst, Sample{Used: d.used, Limit: d.size}), nil
}

// diskUsage returns the bytes that are allocated for the files below path. It follows no
// links, and subtracts the number of files from *entries. Files that disappear or
// cannot be read are skipped.
func diskUsage(path string, depth int, entries *int) (used uint64, err error) {
	dir, err := os.OpenFile(path, os.O_RDONLY|syscall.O_DIRECTORY|syscall.O_NOFOLLOW, 0)
	if err != nil {
		return 0, err
	}
	defer dir.Close()
	for *entries > 0 {
		files, err := dir.Readdir(min(256, *entries))
		*entries -= len(files)
		for _, file := range files {
			used += uint64(file.Sys().(*syscall.Stat_t).Blocks) * 512
			if file.IsDir() && depth > 0 {
				below, _ := diskUsage(filepath.Join(path, file.Name()), depth-1, entries)
				used += below
			}
		}
		if err == io.EOF {
			break
		}
		if err != nil {
			return used, err
		}
	}
	return used, nil
}
