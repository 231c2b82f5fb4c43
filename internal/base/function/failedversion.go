package function

import (
	"time"

	"github.com/weir-run/weir/internal/base/mask"
)

// FailedVersion says why the latest version of a function does not run. It is zero unless that version has failed, and has
// never started. Its texts are only displayed, and not to clients. They come from outside: they may be long, and contain secrets.
type FailedVersion struct {
	// NotBuilt: it has failed before its start, so the provider still runs the version before it.
	NotBuilt bool
	// FellBack: the provider has gone back to the last version that has worked, and no longer tries this one.
	FellBack bool
	// Cause has a few words, such as ImagePullBackOff. Details has the message or output behind it.
	Cause, Details string
	// Exit is the end of its last process, if the provider has that process's output, and otherwise nil.
	Exit *ProcessExit
	// Remedy says in sentences what to do.
	Remedy string
	// Deadline is how long a pod of this version may take to start, or 0 if the provider sets no limit.
	Deadline time.Duration
}

// maxBuildOutputBytes limits the output of a failed build in the status.
const maxBuildOutputBytes = 4 << 10

// Output returns what the version's build or its last process has written.
func (v FailedVersion) Output() Output {
	switch {
	case v.NotBuilt:
		return Output{{Source: "Build", Text: mask.Excerpt(v.Details, maxBuildOutputBytes)}}
	case v.Exit != nil:
		return v.Exit.Output
	}
	return nil
}

// StackStatus has the parts of a stack file that are not in use. Its texts are like those of a FailedVersion.
type StackStatus struct {
	// Rejected is why the latest file is not in use, or "".
	Rejected string
	// Unbuilt are the functions whose first build has failed. They do not exist, so they have only Ref, Spec and FailedVersion.
	Unbuilt []*Function
}
