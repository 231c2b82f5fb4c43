package programtest

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/weir-run/weir/internal/host/proctable"
)

// Process is a process of this machine.
type Process struct {
	Pid int
	// born is its start time, which distinguishes it from a later process with the same ID.
	born string
}

// Descendants returns the children of a process, their children, and so on.
func Descendants(pid int) []Process {
	children := map[int][]Process{}
	for _, pid := range candidates(pid) {
		if s, ok := lookUp(pid); ok {
			children[s.parent] = append(children[s.parent], Process{pid, s.born})
		}
	}
	all := children[pid]
	for i := 0; i < len(all); i++ {
		all = append(all, children[all[i].Pid]...)
	}
	return all
}

// candidates returns the IDs of at least the descendants of a process. Only on a kernel that does
// not list children are these all processes, which takes much longer to read.
func candidates(pid int) (pids []int) {
	if _, err := os.Stat("/proc/thread-self/children"); err == nil {
		return proctable.Descendants(os.DirFS("/"), pid, math.MaxInt, math.MaxInt)
	}
	dirs, _ := filepath.Glob("/proc/[0-9]*")
	for _, dir := range dirs {
		pid, _ := strconv.Atoi(filepath.Base(dir))
		pids = append(pids, pid)
	}
	return pids
}

// Gone reports whether all threads of the process have ended. Before that, its sockets may still
// be open. The process may still be a zombie.
func (p Process) Gone() bool {
	s, ok := lookUp(p.Pid)
	return !ok || s.born != p.born || s.state == "X" || s.state == "Z" && s.threads == 1
}

// Kill kills the process if it still exists.
func (p Process) Kill() {
	if !p.Gone() {
		_ = syscall.Kill(p.Pid, syscall.SIGKILL)
	}
}

// Stopped reports whether SIGSTOP has stopped all threads of a process. They may continue for a
// moment after the signal was sent.
func Stopped(pid int) bool {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/[0-9]*/stat", pid))
	for _, file := range threads {
		if s, ok := readStat(file); ok && s.state != "T" {
			return false
		}
	}
	return len(threads) > 0
}

// status contains values of a stat file in /proc; see proc_pid_stat(5).
type status struct {
	state           string
	parent, threads int
	born            string
}

func lookUp(pid int) (status, bool) { return readStat(fmt.Sprintf("/proc/%d/stat", pid)) }

func readStat(file string) (status, bool) {
	text, err := os.ReadFile(file)
	if err != nil {
		return status{}, false
	}
	// The name in parentheses may contain any character.
	f := strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+1:]))
	if len(f) < 20 {
		return status{}, false
	}
	s := status{state: f[0], born: f[19]}
	s.parent, _ = strconv.Atoi(f[1])
	s.threads, _ = strconv.Atoi(f[17])
	return s, true
}
