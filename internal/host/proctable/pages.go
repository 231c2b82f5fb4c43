package proctable

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
)

// programMappings are read once, because that costs more than to release them.
var programMappings = sync.OnceValue(func() []Mapping {
	smaps, _ := os.ReadFile("/proc/self/smaps")
	return readOnlyProgramMappings(string(smaps))
})

// ReleaseExecutablePages unmaps the unchanged pages of this program's file, most of which are only needed for the
// start. The kernel maps files in large blocks, so that two thirds of the program are resident after the start.
// It maps a page again when it is needed.
func ReleaseExecutablePages() {
	for _, m := range programMappings() {
		_, _, _ = unix.RawSyscall(unix.SYS_MADVISE, uintptr(m.Start), uintptr(m.End-m.Start), unix.MADV_DONTNEED)
	}
}

// Mapping is an entry of proc_pid_smaps(5).
type Mapping struct {
	Start, End  uint64
	Permissions string
	Name        string
	file        string // device and inode; "" without a file
	Written     bool   // it has anonymous pages
	HugePages   bool   // it may get transparent huge pages
	flags       []string
}

// HasAnyFlag reports whether m has one of the VmFlags.
func (m *Mapping) HasAnyFlag(flags ...string) bool {
	return slices.ContainsFunc(flags, func(flag string) bool { return slices.Contains(m.flags, flag) })
}

// OnDisk reports whether m has a file on a block device. Some file systems, such as Btrfs, do not tell.
func (m *Mapping) OnDisk() bool { return m.file != "" && !strings.HasPrefix(m.file, "00:") }

// Mappings returns those of a process.
func Mappings(pid int) ([]Mapping, error) {
	smaps, err := os.ReadFile(ProcPath(pid, "smaps"))
	if err != nil {
		return nil, errors.Unwrap(err)
	}
	return parseMappings(string(smaps))
}

func parseMappings(smaps string) (all []Mapping, err error) {
	m := new(Mapping)
	for line := range strings.Lines(smaps) {
		switch f := strings.Fields(line); {
		case len(f) >= 5 && !strings.HasSuffix(f[0], ":"):
			all = append(all, Mapping{Permissions: f[1], Name: strings.Join(f[5:], " "), Written: true})
			m = &all[len(all)-1]
			if f[4] != "0" {
				m.file = f[3] + " " + f[4]
			}
			if _, err := fmt.Sscanf(f[0], "%x-%x", &m.Start, &m.End); err != nil || m.Start >= m.End {
				return nil, fmt.Errorf("unknown range %q", f[0])
			}
		case len(f) >= 2 && f[0] == "Anonymous:":
			m.Written = f[1] != "0"
		case len(f) >= 2 && f[0] == "THPeligible:":
			m.HugePages = f[1] != "0"
		case len(f) >= 1 && f[0] == "VmFlags:":
			m.flags = f[1:]
		}
	}
	return all, nil
}

// readOnlyProgramMappings returns the private read-only mappings of files without modified pages. The dynamic linker
// modifies pages when it relocates constants. Only the first file counts, which is the program: other mappings
// may be replaced at any time.
func readOnlyProgramMappings(smaps string) []Mapping {
	all, _ := parseMappings(smaps)
	program := ""
	return slices.DeleteFunc(all, func(m Mapping) bool {
		program = cmp.Or(program, m.file)
		return m.file == "" || m.file != program || m.Written || m.Permissions != "r-xp" && m.Permissions != "r--p"
	})
}

// ResidentFileBytes returns how much of this process's resident memory belongs to files, or 0 if that is unknown.
func ResidentFileBytes() int {
	var size, resident, shared int
	statm, _ := os.ReadFile("/proc/self/statm")
	_, _ = fmt.Sscan(string(statm), &size, &resident, &shared)
	return shared * os.Getpagesize()
}
