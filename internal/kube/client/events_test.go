package client

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	eventrecord "k8s.io/client-go/tools/record"

	"github.com/weir-run/weir/internal/base/function"
)

func TestDeadLettersDoNotCrowdOutOtherWarnings(t *testing.T) {
	correlator := eventrecord.NewEventCorrelatorWithOptions(eventrecord.CorrelatorOptions{SpamKeyFunc: eventBudget})
	countSent := func(name, reason string) (sent int) {
		for i := range 100 {
			result, err := correlator.EventCorrelate(&corev1.Event{
				InvolvedObject: corev1.ObjectReference{Kind: "Deployment", Namespace: "ns", Name: name},
				Type:           corev1.EventTypeWarning,
				Reason:         reason,
				Message:        fmt.Sprint(i),
			})
			must(t, err)
			if !result.Skip {
				sent++
			}
		}
		return sent
	}
	for _, c := range []struct {
		name, reason string
		want         int
	}{
		{"f", function.ReasonDeadLetters, 25},
		{"f", "OutOfMemory", 25},
		{"f", "Crashed", 0},
		{"g", function.ReasonDeadLetters, 25},
	} {
		if got := countSent(c.name, c.reason); got != c.want {
			t.Errorf("%s of %s: %d Events were sent, want %d", c.reason, c.name, got, c.want)
		}
	}
}

func TestTruncate(t *testing.T) {
	for _, c := range []struct {
		text string
		n    int
		want string
	}{{"short", 5, "short"}, {"longer", 5, "lo…"}, {"ééééé", 8, "éé…"}, {"", 3, ""}} {
		if got := truncate(c.text, c.n); got != c.want || len(got) > c.n {
			t.Errorf("truncate(%q, %d) = %q, expected %q", c.text, c.n, got, c.want)
		}
	}
}
