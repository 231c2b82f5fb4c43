package process

import (
	"bytes"
	"os"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// proc is a running process, as /proc describes it. The functions of this file find no
// processes on systems without /proc.
type proc struct {
	pid, parent, group int
	name               string
	busy               bool // it uses the CPU or waits for a disk
	forked             bool // it still runs the program of its parent
}

// processes returns the running processes whose pid is selected.
func processes(selected func(pid int) bool) (found []proc) {
	if self, _ := os.Readlink("/proc/self"); self != strconv.Itoa(os.Getpid()) {
		return nil // missing, or that of another PID namespace
	}
	dir, err := os.Open("/proc")
	if err != nil {
		return nil
	}
	defer dir.Close()
	names, _ := dir.Readdirnames(0)
	for _, name := range names {
		if pid, err := strconv.Atoi(name); err == nil && selected(pid) {
			if p, ok := readProc(pid); ok {
				found = append(found, p)
			}
		}
	}
	return found
}

func allProcesses() []proc { return processes(func(int) bool { return true }) }

func procFile(pid int, name string) string { return "/proc/" + strconv.Itoa(pid) + "/" + name }

// forkNoExec is the flag PF_FORKNOEXEC of Linux.
const forkNoExec = 0x40

// readProc returns false if the process has exited. See proc_pid_stat(5).
func readProc(pid int) (proc, bool) {
	stat, _ := os.ReadFile(procFile(pid, "stat"))
	begin, end := bytes.IndexByte(stat, '('), bytes.LastIndexByte(stat, ')')
	fields := strings.Fields(string(stat[end+1:]))
	if begin < 0 || end < begin || len(fields) < 7 || fields[0] == "Z" {
		return proc{}, false
	}
	p := proc{pid: pid, name: string(stat[begin+1 : end]), busy: fields[0] == "R" || fields[0] == "D"}
	p.parent, _ = strconv.Atoi(fields[1])
	p.group, _ = strconv.Atoi(fields[2])
	flags, _ := strconv.ParseUint(fields[6], 10, 64)
	p.forked = flags&forkNoExec != 0
	return p, true
}

// withDescendants returns those of all that are selected, and their descendants.
func withDescendants(all []proc, selected func(proc) bool) (found []proc) {
	children := map[int][]proc{}
	for _, p := range all {
		if selected(p) {
			found = append(found, p)
		} else {
			children[p.parent] = append(children[p.parent], p)
		}
	}
	for i := 0; i < len(found); i++ {
		found = append(found, children[found[i].pid]...)
	}
	return found
}

func containsPid(all []proc, pid int) bool {
	return slices.ContainsFunc(all, func(p proc) bool { return p.pid == pid })
}

// program returns the name of the executable. The name of a script's process is that of the script.
func (p proc) program() string {
	if path, err := os.Readlink(procFile(p.pid, "exe")); err == nil {
		return path[strings.LastIndexByte(path, '/')+1:]
	}
	return p.name
}

func (p proc) isShell() bool {
	switch p.program() {
	case "sh", "bash", "dash", "ash", "ksh", "mksh", "zsh":
		return true
	case "busybox": // also the executable of its other commands
		return p.name != "sleep"
	}
	return false
}

// pipeID identifies a pipe, a FIFO or a socket. It is zero for other files.
type pipeID struct{ device, inode uint64 }

func pipeOfStat(st *unix.Stat_t, err error) pipeID {
	if kind := st.Mode & unix.S_IFMT; err != nil || kind != unix.S_IFIFO && kind != unix.S_IFSOCK {
		return pipeID{}
	}
	return pipeID{uint64(st.Dev), st.Ino}
}

// ownPipe returns the pipe at a descriptor of this process.
func ownPipe(fd uintptr) pipeID {
	var st unix.Stat_t
	return pipeOfStat(&st, unix.Fstat(int(fd), &st))
}

// pipeAt returns the pipe at a descriptor of another process.
func pipeAt(pid, fd int) pipeID {
	var st unix.Stat_t
	return pipeOfStat(&st, unix.Stat(procFile(pid, "fd/"+strconv.Itoa(fd)), &st))
}

// in reports whether id is one of the pipes.
func (id pipeID) in(pipes ...pipeID) bool { return id != pipeID{} && slices.Contains(pipes, id) }

// hasInput reports whether the pipe at the standard input of p contains data.
func (p proc) hasInput() bool {
	fd, err := unix.Open(procFile(p.pid, "fd/0"), unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC|unix.O_NOCTTY, 0)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	poll := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}
	_, _ = unix.Poll(poll, 0)
	return poll[0].Revents&unix.POLLIN != 0
}

// bytesRead returns how much p has read from all files, or 0 if the kernel does not tell.
func (p proc) bytesRead() uint64 {
	text, _ := os.ReadFile(procFile(p.pid, "io"))
	line, _, _ := strings.Cut(string(text), "\n")
	n, _ := strconv.ParseUint(strings.TrimPrefix(line, "rchar: "), 10, 64)
	return n
}

// sockets is a set of sockets, named as by the links in /proc/PID/fd.
type sockets map[string]bool

// listeningSockets returns the TCP and Unix sockets that accept connections. See proc_net(5).
func listeningSockets() sockets {
	found := sockets{}
	for _, table := range []struct {
		file, listening string
		inodeColumn     int
	}{{"tcp", "0A", 9}, {"tcp6", "0A", 9}, {"unix", "00010000", 6}} {
		text, _ := os.ReadFile("/proc/net/" + table.file)
		for line := range strings.Lines(string(text)) {
			if f := strings.Fields(line); len(f) > table.inodeColumn && f[3] == table.listening {
				found["socket:["+f[table.inodeColumn]+"]"] = true
			}
		}
	}
	return found
}

// listens reports whether p has one of the listening sockets. If its descriptors cannot be
// read, it has usually changed its user, which servers do and shells do not.
func (p proc) listens(listening sockets) bool {
	fds, err := os.ReadDir(procFile(p.pid, "fd"))
	for _, fd := range fds {
		var link string
		if link, err = os.Readlink(procFile(p.pid, "fd/"+fd.Name())); listening[link] {
			return true
		}
	}
	return os.IsPermission(err) && !p.isShell()
}

// catches reports whether p has a handler for sig.
func (p proc) catches(sig unix.Signal) bool {
	status, _ := os.ReadFile(procFile(p.pid, "status"))
	_, rest, _ := strings.Cut(string(status), "\nSigCgt:\t")
	text, _, _ := strings.Cut(rest, "\n")
	mask, _ := strconv.ParseUint(text, 16, 64)
	return mask&(1<<(sig-1)) != 0
}
