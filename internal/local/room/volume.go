package room

import (
	"cmp"
	"math"

	diskusage "github.com/shirou/gopsutil/v3/disk"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/host/diskfile"
	"github.com/weir-run/weir/internal/local/program"
)

// Volume is the file system to which a program hibernates. It is zero if there is none.
type Volume struct {
	dir    string
	device uint64
}

// FindVolume makes the choice of a fwatchdog whose TMPDIR is in tempDir. It needs no lock.
func FindVolume(d *program.Definition, tempDir string) Volume {
	for _, dir := range []string{cmp.Or(d.HibernateDir, tempDir), "/var/tmp", "/tmp"} {
		var stat unix.Stat_t
		if d.HibernateAfter > 0 && diskfile.CheckDir(dir) == nil && unix.Stat(dir, &stat) == nil {
			return Volume{dir, uint64(stat.Dev)}
		}
	}
	return Volume{}
}

// freeBytes returns the bytes that hibernation may take. It leaves the last 1 % alone, as fwatchdog does.
func (d Volume) freeBytes() int64 {
	usage, err := diskusage.Usage(d.dir)
	if err != nil {
		return math.MaxInt64
	}
	return int64(usage.Free) - int64(usage.Total/100)
}
