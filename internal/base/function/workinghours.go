package function

import (
	"slices"
	"time"
)

// AwakeAnnotation has the working hours of a function.
const AwakeAnnotation = weirPrefix + "awake"

// WorkingHours are the weekly windows in which a function stays awake. They may overlap, and are empty for most functions.
type WorkingHours []Window

// Window is one range of hours on some days of the week.
type Window struct {
	// Days is indexed by time.Weekday. A window that passes midnight belongs to the day on which it begins.
	Days [7]bool
	// Begin and End are counted from the midnight of that day, so End may exceed 24 hours.
	Begin, End TimeOfDay
	Location   *time.Location
	// Min is the fewest replicas during the window, at least 1.
	Min int
}

// period is one occurrence of a Window. It includes begin, but not end.
type period struct{ begin, end time.Time }

// periodOn returns the window's occurrence a number of days after now, or false if it leaves out that day. If a change of
// the clock skips or repeats one of its times, the longer reading applies. A window is thus never lost or split in two.
func (w *Window) periodOn(now time.Time, day int) (period, bool) {
	midnight := localMidnight(now, w.Location, day)
	if !w.Days[midnight.Weekday()] {
		return period{}, false
	}
	begin, _, _ := readingsOf(midnight.Add(time.Duration(w.Begin)), w.Location)
	_, end, _ := readingsOf(midnight.Add(time.Duration(w.End)), w.Location)
	return period{begin: begin, end: end}, true
}

// MinAt returns the highest minimum of the windows that include now, or 0 if none does.
func (h WorkingHours) MinAt(now time.Time) (replicas int) {
	for i := range h {
		// Tomorrow's window can have begun where the clocks change at midnight.
		for day := -2; day <= 1; day++ {
			if p, ok := h[i].periodOn(now, day); ok && !now.Before(p.begin) && now.Before(p.end) {
				replicas = max(replicas, h[i].Min)
			}
		}
	}
	return replicas
}

// Include reports whether now is in a window.
func (h WorkingHours) Include(now time.Time) bool { return h.MinAt(now) > 0 }

// outlook returns when the present working hours end, and when the next ones begin. Windows that touch count as one.
// until is zero outside of them, and both are zero if the windows fill the whole week.
func (h WorkingHours) outlook(now time.Time) (until, next time.Time) {
	var periods []period
	for i := range h {
		for day := -2; day <= 8; day++ {
			if p, ok := h[i].periodOn(now, day); ok && p.end.After(now) {
				periods = append(periods, p)
			}
		}
	}
	slices.SortFunc(periods, func(a, b period) int { return a.begin.Compare(b.begin) })
	for _, p := range periods {
		if p.begin.After(now) && p.begin.After(until) {
			return until, p.begin.In(h[0].Location)
		}
		if p.end.After(until) {
			until = p.end.In(h[0].Location)
		}
	}
	return time.Time{}, time.Time{}
}

// Describe puts the outlook into words, such as "awake until Mon 18:00 CET, and again from Tue 08:00 CET".
func (h WorkingHours) Describe(now time.Time) string { return "awake " + h.DescribeTimes(now) }

// DescribeTimes is Describe without its first word.
func (h WorkingHours) DescribeTimes(now time.Time) string {
	const layout = "Mon 15:04 MST"
	until, next := h.outlook(now)
	switch {
	case next.IsZero():
		return "all week"
	case until.IsZero():
		return "from " + next.Format(layout)
	}
	return "until " + until.Format(layout) + ", and again from " + next.Format(layout)
}

// At returns the settings that apply at now. In its working hours, a function is not scaled to zero, and has at
// least the window's minimum of replicas, as far as Max allows.
func (s *Spec) At(now time.Time) *Spec {
	least := s.WorkingHours.MinAt(now)
	if least == 0 {
		return s
	}
	awake := *s
	awake.ScaleToZero = false
	awake.Min = max(s.Min, min(least, s.Max))
	return &awake
}

// HighestMin returns the highest minimum of any window, or 0 without one.
func (h WorkingHours) HighestMin() (replicas int) {
	for i := range h {
		replicas = max(replicas, h[i].Min)
	}
	return replicas
}
