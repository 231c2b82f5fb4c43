package wait

import (
	"testing"
	"time"
)

func TestAlarmRingsEachTimeItIsSet(t *testing.T) {
	rings := make(chan time.Time, 100)
	a, err := NewAlarm(func() { rings <- time.Now() })
	if err != nil {
		t.Fatal(err)
	}
	defer a.Close()
	for _, before := range []time.Duration{0, time.Hour, 0} {
		a.Set(before)
		due := time.Now().Add(5 * time.Millisecond)
		a.Set(5 * time.Millisecond)
		for at := (time.Time{}); at.Before(due); {
			select {
			case at = <-rings:
			case <-time.After(20 * time.Second):
				t.Fatal("the alarm does not ring")
			}
		}
	}
}
