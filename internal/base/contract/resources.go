package contract

import "iter"

// Resource is what a guard of fwatchdog watches. Its text is a value of HeaderReject, the cause of a wait, and a metric label.
type Resource string

// The resources.
const (
	ResourceMemory      Resource = "memory"
	ResourceDescriptors Resource = "fds"
	ResourceProcesses   Resource = "pids"
	ResourceDisk        Resource = "disk"
)

// resourceInfo is what messages say about a resource.
type resourceInfo struct {
	Resource
	name, remedy string
	// leaks means that a restart of the handler frees it.
	leaks bool
}

// resources is the only list of them. A new one also needs a monitor in package guard, a setting, and its name in the chart's
// alerts; tests fail without these.
var resources = [...]resourceInfo{
	{Resource: ResourceMemory, name: "memory", remedy: "raise the memory limit", leaks: true},
	{Resource: ResourceDescriptors, name: "file descriptors", remedy: "raise ulimit -n", leaks: true},
	{Resource: ResourceProcesses, name: "processes", remedy: "raise the process limit", leaks: true},
	{Resource: ResourceDisk, name: "disk space", remedy: "delete files, or use a larger volume"},
}

// NumResources is the number of Resources.
const NumResources = len(resources)

// Resources yields all resources, always in the same order. Memory is the first.
func Resources() iter.Seq[Resource] {
	return func(yield func(Resource) bool) {
		for _, info := range resources {
			if !yield(info.Resource) {
				return
			}
		}
	}
}

// IsResource reports whether text, such as the reason of a rejection, names a resource.
func IsResource(text string) bool { return Resource(text).info().Resource != "" }

// info returns the zero value for an unknown resource.
func (r Resource) info() resourceInfo {
	for _, info := range resources {
		if info.Resource == r {
			return info
		}
	}
	return resourceInfo{}
}

// DisplayName returns the name of the resource in messages.
func (r Resource) DisplayName() string { return r.info().name }

// Remedy says what to do about a shortage. It is short enough for a headline.
func (r Resource) Remedy() string {
	info := r.info()
	if info.leaks {
		return info.remedy + ", or for a leak set " + SettingName("handler_max_requests")
	}
	return info.remedy
}
