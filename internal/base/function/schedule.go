package function

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// Schedule has the times of day at which a function is woken, and idle timeouts that depend on
// the time of day. It may be nil.
type Schedule struct {
	Location *time.Location
	// Both are sorted by time.
	WakeUp       []TimeOfDay
	IdleTimeouts []IdleTimeout
}

// TimeOfDay is the time since midnight in local time.
type TimeOfDay time.Duration

func (t TimeOfDay) String() string {
	minutes := time.Duration(t) / time.Minute
	return fmt.Sprintf("%02d:%02d", minutes/60, minutes%60)
}

// IdleTimeout applies from the time From until the next one begins, possibly the next day.
type IdleTimeout struct {
	From    TimeOfDay
	Timeout time.Duration
}

// IdleTimeout returns the idle timeout that applies at now, or fallback if the Schedule has none.
func (s *Schedule) IdleTimeout(now time.Time, fallback time.Duration) time.Duration {
	if s == nil {
		return fallback
	}
	timeout := fallback
	var since time.Time
	for _, t := range s.IdleTimeouts {
		if at := s.lastOccurrence(t.From, now); !at.Before(since) {
			since, timeout = at, t.Timeout
		}
	}
	return timeout
}

// LastWakeTime returns the last wake-up time that is not after now, or false if there are none.
func (s *Schedule) LastWakeTime(now time.Time) (time.Time, bool) {
	if s == nil || len(s.WakeUp) == 0 {
		return time.Time{}, false
	}
	var last time.Time
	for _, t := range s.WakeUp {
		if at := s.lastOccurrence(t, now); at.After(last) {
			last = at
		}
	}
	return last, true
}

// lastOccurrence returns the last time that is not after now at which local time was t.
func (s *Schedule) lastOccurrence(t TimeOfDay, now time.Time) time.Time {
	for day := 1; ; day-- {
		if at := s.occurrenceOnDay(t, now, day); !at.After(now) {
			return at
		}
	}
}

// occurrenceOnDay returns when local time is t, a number of days after now. If t occurs twice because
// summer time ends, it returns the first time. If t is skipped because summer time begins, it adds
// the skipped time: 02:30 becomes 03:30. SlimFaas does the same; time.Date guarantees neither.
func (s *Schedule) occurrenceOnDay(t TimeOfDay, now time.Time, day int) time.Time {
	early, late, skipped := readingsOf(localMidnight(now, s.Location, day).Add(time.Duration(t)), s.Location)
	if skipped {
		return late
	}
	return early
}

// localMidnight returns the local date a number of days after now, as if the time zone was UTC.
func localMidnight(now time.Time, location *time.Location, day int) time.Time {
	year, month, date := now.In(location).Date()
	return time.Date(year, month, date+day, 0, 0, 0, 0, time.UTC)
}

// readingsOf returns the first and the last moment that a local time can mean. local is given as if the time zone was
// UTC. The two differ only if a change of the clock repeats that time or skips it.
func readingsOf(local time.Time, location *time.Location) (early, late time.Time, skipped bool) {
	utcOffset := func(at time.Time) time.Duration {
		_, seconds := at.In(location).Zone()
		return time.Duration(seconds) * time.Second
	}
	before, after := utcOffset(local.Add(-24*time.Hour)), utcOffset(local.Add(24*time.Hour))
	early, late = local.Add(-max(before, after)), local.Add(-min(before, after))
	exists := func(at time.Time) bool { return at.Add(utcOffset(at)).Equal(local) }
	switch {
	case exists(early) && exists(late):
		return early, late, false
	case exists(early):
		return early, early, false
	case exists(late):
		return late, late, false
	}
	return early, late, true
}

// scheduleJSON is SlimFaas's format. Keys may have any case, as in SlimFaas.
type scheduleJSON struct {
	TimeZoneID string
	Default    struct {
		WakeUp           []string
		ScaleDownTimeout []struct {
			Time  string
			Value int64
		}
	}
}

// maxScheduleEntries limits each list: one time per minute of the day.
const maxScheduleEntries = 24 * 60

// parseSchedule parses the JSON of a schedule. The text of an error is what was expected, for the
// field Expected of an InvalidSetting.
func parseSchedule(text []byte, zone string) (*Schedule, error) {
	parsed := scheduleJSON{TimeZoneID: zone}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&parsed); err != nil {
		return nil, fmt.Errorf(`JSON such as {"TimeZoneID":"Europe/Paris","Default":{"WakeUp":["07:00"],"ScaleDownTimeout":[{"Time":"21:00","Value":60}]}}; %s`, truncate(err.Error()))
	}
	if _, err := decoder.Token(); !errors.Is(err, io.EOF) {
		return nil, errors.New("a single JSON object, with nothing after it")
	}
	if len(parsed.Default.WakeUp) > maxScheduleEntries || len(parsed.Default.ScaleDownTimeout) > maxScheduleEntries {
		return nil, fmt.Errorf("at most %d times in a list", maxScheduleEntries)
	}
	location, err := loadZone(parsed.TimeZoneID)
	if err != nil {
		return nil, err
	}
	s := &Schedule{Location: location}
	for _, text := range parsed.Default.WakeUp {
		t, err := parseTimeOfDay(text)
		if err != nil {
			return nil, err
		}
		s.WakeUp = append(s.WakeUp, t)
	}
	for _, timeout := range parsed.Default.ScaleDownTimeout {
		t, err := parseTimeOfDay(timeout.Time)
		if err != nil {
			return nil, err
		}
		if timeout.Value < 0 || timeout.Value > int64(MaxIdleTimeout/time.Second) {
			return nil, fmt.Errorf("0 to %d seconds as the Value of %s", MaxIdleTimeout/time.Second, t)
		}
		s.IdleTimeouts = append(s.IdleTimeouts, IdleTimeout{t, max(MinIdleTimeout, time.Duration(timeout.Value)*time.Second)})
	}
	slices.Sort(s.WakeUp)
	s.WakeUp = slices.Compact(s.WakeUp)
	slices.SortStableFunc(s.IdleTimeouts, func(a, b IdleTimeout) int { return cmp.Compare(a.From, b.From) })
	return s, nil
}

func parseTimeOfDay(text string) (TimeOfDay, error) {
	hour, minute, colon := strings.Cut(strings.TrimSpace(text), ":")
	h, err1 := strconv.ParseUint(hour, 10, 8)
	m, err2 := strconv.ParseUint(minute, 10, 8)
	if !colon || err1 != nil || err2 != nil || len(hour) > 2 || len(minute) != 2 || h > 23 || m > 59 {
		return 0, fmt.Errorf("times from 00:00 to 23:59, not %s", quote(text))
	}
	return TimeOfDay(time.Duration(h)*time.Hour + time.Duration(m)*time.Minute), nil
}

// timeZoneCache exists because thousands of functions may use the same zone, and each takes
// some kilobytes. Only existing zones are cached.
var timeZoneCache sync.Map // string → *time.Location

func loadZone(name string) (*time.Location, error) {
	if known, ok := timeZoneCache.Load(name); ok {
		return known.(*time.Location), nil
	}
	location, err := time.LoadLocation(name)
	// "Local" differs between machines.
	if err != nil || name == "" || name == "Local" {
		return nil, fmt.Errorf("an IANA time zone such as Europe/Paris as TimeZoneID, not %s", quote(name))
	}
	known, _ := timeZoneCache.LoadOrStore(name, location)
	return known.(*time.Location), nil
}
