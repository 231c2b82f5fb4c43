//go:build linux && (amd64 || arm64)

package hibernate

import (
	"os"

	"golang.org/x/sys/unix"
)

// With transparent huge pages, the kernel answers a write to one page by filling the whole block around it. So they
// are off for a process until its scattered pages are back. Its full blocks come last, and can be huge pages again.

// hugePageSize is the size of the largest transparent huge page: what one page of 8-byte entries maps.
var hugePageSize = uint64(os.Getpagesize() / 8 * os.Getpagesize())

// splitByHugePage divides ranges into the full blocks that they contain, and the rest. Some results may be empty.
func splitByHugePage(ranges []pageRange) (blocks, scattered []pageRange) {
	for _, r := range ranges {
		from := min(-r.start%hugePageSize, r.size())
		to := from + (r.size()-from)/hugePageSize*hugePageSize
		blocks = append(blocks, r.subrange(from, to))
		scattered = append(scattered, r.subrange(0, from), r.subrange(to, r.size()))
	}
	return blocks, scattered
}

// hugePagesOff is a setting of PR_GET_THP_DISABLE. The other bits of a setting are flags, which make exceptions.
const hugePagesOff = 1

func hugePagesPrctlArgs(setting uint64) syscallArgs {
	return syscallArgs{unix.SYS_PRCTL, unix.PR_SET_THP_DISABLE, setting & hugePagesOff, setting &^ hugePagesOff}
}

// suspendHugePages turns them off if p could get any. Unless the error wraps ErrKilled, the worker is as it was.
func (p *process) suspendHugePages() error {
	if !p.getsHugePages {
		return nil
	}
	const purpose = "turn off huge pages"
	if err := p.runSyscalls(purpose, syscallArgs{unix.SYS_PRCTL, unix.PR_GET_THP_DISABLE}); err != nil {
		return err
	}
	own := uint64(p.worker.result)
	if own == hugePagesOff { // through a process that has the same memory, and will also restore the setting
		return nil
	}
	if err := p.runSyscalls(purpose, hugePagesPrctlArgs(hugePagesOff)); err != nil {
		return err
	}
	p.hugePageSetting = &own
	return nil
}

// resumeHugePages gives p its own setting back. Its error wraps ErrKilled.
func (p *process) resumeHugePages() error {
	if p.hugePageSetting == nil {
		return nil
	}
	_, err := p.worker.runSyscalls(hugePagesPrctlArgs(*p.hugePageSetting)) // if the kernel refuses, p still works with small pages
	return err
}
