//go:build linux && (amd64 || arm64)

package hibernate

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
)

func procFile(pid int, name string) string { return "/proc/" + strconv.Itoa(pid) + "/" + name }

// status has the lines of proc_pid_status(5), of a process or a thread. It is empty if that is gone.
type status map[string]string

func readStatus(id int) status {
	text, _ := os.ReadFile(procFile(id, "status"))
	s := status{}
	for line := range strings.Lines(string(text)) {
		key, value, _ := strings.Cut(line, ":")
		s[key] = strings.TrimSpace(value)
	}
	return s
}

func (s status) exited() bool {
	return s["State"] == "" || s["State"][0] == 'Z' || s["State"][0] == 'X'
}

func (s status) signals(key string) uint64 {
	set, _ := strconv.ParseUint(s[key], 16, 64)
	return set
}

// mayTrace gives the reasons that are known before a process is held. begun means that a part of it is.
func (s status) mayTrace(begun bool) error {
	switch {
	case s.exited():
	case s["Uid"] != readStatus(os.Getpid())["Uid"]:
		return errors.New("runs as another user")
	case s["TracerPid"] != "0" && !begun:
		return errors.New("has another tracer, such as a debugger")
	}
	return nil
}

// statFields returns the fields of proc_pid_stat(5) from the third on.
func statFields(file string) []string {
	text, _ := os.ReadFile(file)
	return strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+1:]))
}

// isRunning reports whether a thread computes, or waits for a disk.
func isRunning(tid int) bool {
	fields := statFields(procFile(tid, "task/"+strconv.Itoa(tid)+"/stat"))
	return len(fields) > 0 && (fields[0] == "R" || fields[0] == "D")
}

// describe makes a process the subject of err. It has no ID, so that the same reason has the same text after each start.
func describe(pid int, err error) error {
	if errors.Is(err, errChanged) {
		return err
	}
	return fmt.Errorf("its process %q %w", readStatus(pid)["Name"], err)
}
