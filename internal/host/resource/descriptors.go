package resource

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strconv"

	"github.com/weir-run/weir/internal/host/proctable"
)

// descriptorCounter counts the open file descriptors of processes.
type descriptorCounter struct {
	fileReader
	sizeChecked bool // whether sizeIsCount is known
	sizeIsCount bool // the size of a /proc/PID/fd directory is the number of descriptors
}

// process is a process whose descriptors are counted.
type process struct {
	pid        int
	fd, limits string // file names
	last       Sample
	counted    resultTTL // of last
}

func newProcess(name string) *process {
	return &process{fd: "proc/" + name + "/fd", limits: "proc/" + name + "/limits"}
}

// entriesPerRead is the average number of directory entries that a read may list.
// Listing them takes half a millisecond.
const entriesPerRead = 500

// count returns the number of descriptors of p. Since Linux 6.2 it is the size of
// the directory. On older kernels the entries are counted, in a long directory
// only once in several reads.
func (d *descriptorCounter) count(p *process) (uint64, error) {
	if !d.sizeChecked {
		d.sizeIsCount, d.sizeChecked = d.dirSizeIsCount(), true
	}
	if d.sizeIsCount {
		info, err := fs.Stat(d.root, p.fd)
		if err != nil {
			return 0, err
		}
		return uint64(max(0, info.Size())), nil
	}
	if p.counted.isValid() {
		return p.last.Used, nil
	}
	n, err := d.countEntries(p.fd)
	p.counted = newResultTTL(n / entriesPerRead)
	return uint64(n), err
}

// dirSizeIsCount reports whether the size of our own directory is the number of its
// entries. Other goroutines may open and close descriptors in between.
func (d *descriptorCounter) dirSizeIsCount() bool {
	const own = "proc/self/fd"
	info, err := fs.Stat(d.root, own)
	if err != nil || info.Size() <= 0 {
		return false
	}
	n, err := d.countEntries(own)
	tolerance := int64(16 + n/8)
	return err == nil && info.Size() >= int64(n)-tolerance && info.Size() <= int64(n)+tolerance
}

func (d *descriptorCounter) openDir(name string) (fs.ReadDirFile, error) {
	file, err := d.root.Open(name)
	if err != nil {
		return nil, err
	}
	dir, ok := file.(fs.ReadDirFile)
	if !ok {
		file.Close()
		return nil, fmt.Errorf("%s: not a directory", name)
	}
	return dir, nil
}

// countEntries returns the number of entries of a directory.
func (d *descriptorCounter) countEntries(name string) (n int, err error) {
	dir, err := d.openDir(name)
	if err != nil {
		return 0, err
	}
	defer dir.Close()
	for {
		entries, err := dir.ReadDir(256)
		n += len(entries)
		if err == io.EOF {
			return n, nil
		}
		if err != nil {
			return n, err
		}
	}
}

// update stores the number of descriptors of p and its soft limit in p.last.
func (d *descriptorCounter) update(p *process) error {
	text, err := d.readFile(p.limits)
	if err != nil {
		return err
	}
	if len(text) == 0 { // a zombie
		return fmt.Errorf("%s: %w", p.limits, fs.ErrNotExist)
	}
	limit, ok := parseOpenFilesLimit(text)
	if !ok {
		return fmt.Errorf("%s: %w", p.limits, errFormat)
	}
	used, err := d.count(p)
	if err != nil {
		return err
	}
	p.last = Sample{Used: used, Limit: limit}
	return nil
}

// parseOpenFilesLimit returns the soft limit in /proc/PID/limits.
func parseOpenFilesLimit(text []byte) (uint64, bool) {
	for line := range bytes.Lines(text) {
		if rest, ok := bytes.CutPrefix(line, []byte("Max open files ")); ok {
			fields := bytes.Fields(rest)
			if len(fields) < 2 { // soft limit, hard limit, unit
				return 0, false
			}
			if string(fields[0]) == "unlimited" {
				return 0, true
			}
			return parseLimit(fields[0])
		}
	}
	return 0, false
}

// ownDescriptors are the descriptors of this process.
type ownDescriptors struct {
	descriptorCounter
	self *process
}

func newOwnDescriptors(root fs.FS) Source {
	return &ownDescriptors{descriptorCounter: descriptorCounter{fileReader: fileReader{root: root}}, self: newProcess("self")}
}

func (o *ownDescriptors) Read(dst []Sample) ([]Sample, error) {
	if err := o.update(o.self); err != nil {
		return dst, err
	}
	return append(dst, o.self.last), nil
}

// handlerDescriptors are the descriptors of the handler and its descendants. Each
// process has its own limit, so there is one sample: that of the process with the
// highest usage.
type handlerDescriptors struct {
	descriptorCounter
	pid func() int
	// starting reports whether the handler may still be starting workers. Each read then searches for
	// processes, so that workers count for the resting level. It may be nil.
	starting  func() bool
	processes []*process // the handler first
	found     resultTTL  // of processes
	next      int        // index of the descendant that was read last
}

// newHandlerDescriptors returns a source for the process pid, which is 0 while
// there is no handler.
func newHandlerDescriptors(root fs.FS, pid func() int) Source {
	return &handlerDescriptors{descriptorCounter: descriptorCounter{fileReader: fileReader{root: root}}, pid: pid}
}

const (
	// maxProcesses is the maximum number of the handler's processes that are read.
	maxProcesses = 64
	// maxThreads is the maximum number of their threads that are searched for
	// children.
	maxThreads = 256
	// processSearchInterval is the number of reads between two searches for processes.
	processSearchInterval = 20
	// descendantsPerRead is the number of descendants that each read updates, in
	// addition to the handler and the process with the highest usage.
	descendantsPerRead = 2
)

func (h *handlerDescriptors) Read(dst []Sample) ([]Sample, error) {
	pid := h.pid()
	if pid <= 0 {
		h.processes = nil
		return dst, ErrNoData
	}
	if len(h.processes) == 0 || h.processes[0].pid != pid || !h.found.isValid() || h.starting != nil && h.starting() {
		h.findProcesses(pid)
	}
	if err := h.update(h.processes[0]); errors.Is(err, fs.ErrNotExist) {
		h.processes = nil
		return dst, ErrNoData // it has exited
	} else if err != nil {
		return dst, err
	}
	if highest := h.processWithHighestUsage(); highest != h.processes[0] {
		h.updateDescendant(highest)
	}
	for range min(descendantsPerRead, len(h.processes)-1) {
		h.next = h.next%(len(h.processes)-1) + 1
		h.updateDescendant(h.processes[h.next])
	}
	return append(dst, h.processWithHighestUsage().last), nil
}

// updateDescendant updates p. If that fails, the process has probably exited.
func (h *handlerDescriptors) updateDescendant(p *process) {
	if h.update(p) != nil {
		p.last = Sample{}
	}
}

// processWithHighestUsage returns the process with the highest usage.
func (h *handlerDescriptors) processWithHighestUsage() *process {
	highest := h.processes[0]
	for _, p := range h.processes[1:] {
		if p.last.UsedFraction() > highest.last.UsedFraction() {
			highest = p
		}
	}
	return highest
}

// findProcesses updates processes, and keeps the samples of those that still run.
func (h *handlerDescriptors) findProcesses(pid int) {
	known := map[int]*process{}
	for _, p := range h.processes {
		known[p.pid] = p
	}
	h.processes, h.found = h.processes[:0:0], newResultTTL(processSearchInterval-1)
	for _, pid := range proctable.Descendants(h.root, pid, maxProcesses, maxThreads) {
		p := known[pid]
		if p == nil {
			p = newProcess(strconv.Itoa(pid))
			p.pid = pid
		}
		h.processes = append(h.processes, p)
	}
}
