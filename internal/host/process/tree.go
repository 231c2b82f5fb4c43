package process

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/weir-run/weir/internal/host/proctable"
)

// Which processes are a Reaper's.

// Processes returns the processes that Stop would end.
func (r *Reaper) Processes() []proctable.Process {
	return r.filterManaged(proctable.DescendantsOf(os.Getpid()))
}

// filterManaged returns those of all that are in the group of a child, the orphans that r reaps, and their descendants. The
// filters of this process's own output are left out.
func (r *Reaper) filterManaged(all []proctable.Process) []proctable.Process {
	self, output, children := os.Getpid(), []proctable.Pipe{proctable.OwnPipe(1), proctable.OwnPipe(2)}, r.liveChildren()
	spared, mark := r.ignoredGroups()
	return proctable.WithDescendants(all, func(p proctable.Process) bool {
		return inGroup(p, children) || r.orphans && p.Parent == self && !slices.Contains(spared, p.Group) &&
			(mark == "" || mark == coredumpFilterMark(strconv.Itoa(p.PID))) && !proctable.PipeAt(p.PID, 0).IsOneOf(output...)
	})
}

func inGroup(p proctable.Process, of []*Child) bool {
	return slices.ContainsFunc(of, func(c *Child) bool { return c.pid == p.Group })
}

// daemons returns the processes that are not in the group of a child, if r reaps orphans.
func (r *Reaper) daemons() []proctable.Process {
	if !r.orphans {
		return nil
	}
	children := r.liveChildren()
	return slices.DeleteFunc(r.filterManaged(proctable.OwnDescendants()), func(p proctable.Process) bool { return inGroup(p, children) })
}

// unsupervisedDaemons returns the daemons whose process group has no supervisor. A supervisor is the parent of a member,
// in another group: an init such as tini, or supervisord. It stops the group itself, in its own order.
// A child of r that ignores SIGTERM is no supervisor, because it never learns of the stop.
func (r *Reaper) unsupervisedDaemons() []proctable.Process {
	daemons, self := r.daemons(), os.Getpid()
	groupOf, supervised := map[int]int{}, map[int]bool{}
	for _, p := range daemons {
		groupOf[p.PID] = p.Group
	}
	for _, p := range daemons {
		if group, isDaemon := groupOf[p.Parent]; p.Parent == self || isDaemon && group == p.Group {
			continue
		}
		if r.child(p.Parent) == nil || !ignoresSignal(p.Parent, syscall.SIGTERM) {
			supervised[p.Group] = true
		}
	}
	return slices.DeleteFunc(daemons, func(p proctable.Process) bool { return supervised[p.Group] })
}

// supervisedDaemons returns the other daemons.
func (r *Reaper) supervisedDaemons() []proctable.Process {
	unsupervised := r.unsupervisedDaemons()
	return slices.DeleteFunc(r.daemons(), func(p proctable.Process) bool { return proctable.Contains(unsupervised, p.PID) })
}

// IgnoreExistingDaemons makes Processes, AnyRunning, Terminate and Stop ignore the daemons that run now, and their process
// groups, until ClearIgnoredDaemons is called. They were started by the script that has executed this program, so nothing
// would start them again. PID 1 also ignores what others start in its container later, as with docker exec.
func (r *Reaper) IgnoreExistingDaemons() {
	daemons := r.daemons()
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, p := range daemons {
		r.spared = append(r.spared, p.Group)
	}
	if filter, err := readDumpFilter("self"); os.Getpid() == 1 && err == nil &&
		os.WriteFile("/proc/self/coredump_filter", fmt.Appendf(nil, "%#x", filter^coredumpFilterMarkBit), 0) == nil {
		r.mark = coredumpFilterMark("self")
	}
}

// coredumpFilterMarkBit tells the descendants of PID 1 from other orphans. It is a bit of coredump_filter (core(5)) that matters
// only for persistent memory. Unlike a variable of the environment, it passes every exec, change of user and
// change of the process's title, and everybody may read it.
const coredumpFilterMarkBit = 1 << 7

func coredumpFilterMark(pid string) string {
	filter, err := readDumpFilter(pid)
	if err != nil {
		return ""
	}
	return strconv.FormatUint(filter&coredumpFilterMarkBit, 10)
}

func readDumpFilter(pid string) (uint64, error) {
	text, _ := os.ReadFile("/proc/" + pid + "/coredump_filter")
	return strconv.ParseUint(strings.TrimSpace(string(text)), 16, 32)
}

// ClearIgnoredDaemons undoes IgnoreExistingDaemons.
func (r *Reaper) ClearIgnoredDaemons() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.spared, r.mark = nil, ""
}

// ignoredGroups forgets the groups that have ended, because their IDs may be used again.
func (r *Reaper) ignoredGroups() (groups []int, mark string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.spared = slices.DeleteFunc(r.spared, func(group int) bool { return syscall.Kill(-group, 0) == syscall.ESRCH })
	return slices.Clone(r.spared), r.mark
}
