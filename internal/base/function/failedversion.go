package function

import "time"

// FailedVersion says why the latest version of a function does not run. It is zero unless that version has failed, and has
// never started. Its texts are only displayed, and not to clients. They come from outside: they may be long, and contain secrets.
type FailedVersion struct {
	// NotBuilt: it has failed before its start, so the provider still runs the version before it.
	NotBuilt bool
	// FellBack: the provider has gone back to the last version that has worked, and no longer tries this one.
	FellBack bool
	// Cause has a few words, such as ImagePullBackOff. Details has the message or output behind it.
	Cause, Details string
	// Remedy says in sentences what to do.
	Remedy string
	// Deadline is how long a pod of this version may take to start, or 0 if the provider sets no limit.
	Deadline time.Duration
}
