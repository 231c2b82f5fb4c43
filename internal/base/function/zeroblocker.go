package function

// ScaleToZeroBlocker is a reason against scaling an idle function to zero. The zero value means that there is none.
type ScaleToZeroBlocker struct {
	// Cause says what would go wrong, and Remedy what the function's owner can do. Each is a clause without a period.
	Cause, Remedy string
}

// Blocks reports whether there is a reason.
func (b ScaleToZeroBlocker) Blocks() bool { return b.Cause != "" }

// String joins the cause and the remedy. It is "" for the zero value.
func (b ScaleToZeroBlocker) String() string {
	if b.Remedy == "" {
		return b.Cause
	}
	return b.Cause + "; " + b.Remedy
}
