package policy

import "github.com/weir-run/weir/internal/base/contract"

// Resource is what a guard of fwatchdog watches: contract.RejectMemory, RejectFds, RejectPids or RejectDisk.
type Resource string

// Name returns its name in messages.
func (r Resource) Name() string {
	switch r {
	case contract.RejectFds:
		return "file descriptors"
	case contract.RejectPids:
		return "processes"
	case contract.RejectDisk:
		return "disk space"
	}
	return string(r)
}

// Remedy says what to do about a shortage. It is short enough for a headline.
func (r Resource) Remedy() string {
	forLeak := ", or for a leak set " + contract.SettingName("handler_max_requests")
	switch r {
	case contract.RejectFds:
		return "raise ulimit -n" + forLeak
	case contract.RejectPids:
		return "raise the process limit" + forLeak
	case contract.RejectDisk:
		return "delete files, or use a larger volume"
	}
	return "raise the memory limit" + forLeak
}

// waitHeadline is the headline while requests wait for r.
func (r Resource) waitHeadline() string { return "requests wait for " + r.Name() + "; " + r.Remedy() }
