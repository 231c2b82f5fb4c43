package child

import (
	"os"

	"golang.org/x/sys/unix"
)

// processStateZombie is SZOMB of <sys/proc.h>.
const processStateZombie = 5

// processes returns the IDs of this user's processes.
func processes() (pids []int) {
	all, err := unix.SysctlKinfoProcSlice("kern.proc.uid", os.Geteuid())
	if err != nil {
		return nil
	}
	for _, p := range all {
		if p.Proc.P_stat != processStateZombie {
			pids = append(pids, int(p.Proc.P_pid))
		}
	}
	return pids
}

// signalProcesses signals the sessions of all processes that belong to dir, and returns the number of
// their processes. It takes sessions because macOS hides the environment of its own programs.
func signalProcesses(dir string, signal unix.Signal) (n int) {
	own, err := unix.Getsid(0)
	if err != nil {
		return 0
	}
	done := map[int]bool{own: true}
	for _, pid := range processes() {
		start, err := unix.SysctlRaw("kern.procargs2", pid) // arguments and environment
		if err != nil || !environBelongsToDir(start, dir) {
			continue
		}
		session, err := unix.Getsid(pid)
		if err != nil || done[session] {
			continue
		}
		done[session] = true
		for _, pid := range processes() {
			if sid, err := unix.Getsid(pid); err == nil && sid == session && unix.Kill(pid, signal) == nil {
				n++
			}
		}
	}
	return n
}
