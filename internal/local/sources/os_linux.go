package sources

import (
	"io/fs"
	"os"
	"syscall"
)

func changeTime(stat *syscall.Stat_t) int64 { return stat.Ctim.Nano() }

// clone leaves the work to WriteFile: io.Copy calls copy_file_range, which clones where the file system can.
func clone(*os.File, string, fs.FileMode) (cloned bool) { return false }
