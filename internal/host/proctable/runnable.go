package proctable

import (
	"bytes"
	"os"
	"strconv"
)

// CountRunnable looks at no more than this many processes and threads.
const maxCountedProcesses, maxCountedThreads = 1000, 10_000

// CanCountRunnable reports whether CountRunnable works here.
func CanCountRunnable() bool {
	_, err := os.Stat("/proc/thread-self/children")
	return err == nil && hasProc()
}

// CountRunnable returns how many threads of the descendants of pid have a processor or wait for one, and how many children pid has.
func CountRunnable(pid int) (threads, children int) {
	parent, read := []byte(" "+strconv.Itoa(pid)+" "), 0
	for _, process := range Descendants(os.DirFS("/"), pid, maxCountedProcesses, maxCountedThreads)[1:] {
		for _, id := range Threads(process) {
			state, rest := threadState(process, id)
			if state == 'R' {
				threads++
			}
			if id == process && bytes.HasPrefix(rest, parent) {
				children++
			}
			read++
			if read == maxCountedThreads {
				return threads, children
			}
		}
	}
	return threads, children
}

// threadState returns the letter of a thread's state, or 0 if it has exited, and the following fields of proc_pid_stat(5).
func threadState(pid, id int) (state byte, rest []byte) {
	stat, _ := os.ReadFile(ProcPath(pid, "task/"+strconv.Itoa(id)+"/stat"))
	rest = stat[bytes.LastIndexByte(stat, ')')+1:]
	if len(rest) < 2 {
		return 0, nil
	}
	return rest[1], rest[2:]
}
