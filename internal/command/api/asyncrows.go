package api

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/scale/autoscaler/format"
	"github.com/weir-run/weir/internal/scale/queue"
)

// Row is a labelled row of weir status and the dashboard. It is for people, so its words may change.
type Row struct {
	Label     string `json:"label"`
	Text      string `json:"text"`
	IsProblem bool   `json:"isProblem,omitempty"`
}

// Rows describes the calls of the function with this name.
func (s AsyncStatus) Rows(name string) (rows []Row) {
	add := func(applies bool, label, text string) {
		if applies {
			rows = append(rows, Row{Label: label, Text: text})
		}
	}
	p, r := s.Calls, s.Retries
	calls := fmt.Sprintf("%d queued, %d running, %d retrying, %d dead", p.Queued, p.Running, p.Retrying, p.Dead)
	if p.Dead > 0 {
		calls += "; see weir calls " + name + " --failed"
	}
	add(p != queue.Progress{}, "Async calls", calls)
	add(p.HeldBack != "", "Held back", p.HeldBack)
	add(p.HeldBack == "" && p.HeldToRate != "", "Held back", "to "+p.HeldToRate+" by weir/async-rate")
	add(p.OldestSeconds > 0, "Oldest call", "has run for "+RoughDuration(p.OldestSeconds)+", and none has ended lately; if calls hang, set or lower "+contract.SettingName("exec_timeout"))
	add(p.PerSecond > 0, "Rate", strconv.FormatFloat(p.PerSecond, 'f', -1, 64)+" calls end per second")
	add(p.SecondsLeft > 0, "Time left", "about "+RoughDuration(p.SecondsLeft))
	add(r.Waiting > 0, "Retries", fmt.Sprintf("%s; %g start per second", r.waitingText(), r.PerSecond))
	if r.Why != "" {
		rows = append(rows, Row{Label: "Retries slowed", Text: r.Why, IsProblem: true})
	}
	add(!r.Until.IsZero(), "Stops waiting", "in "+max(0, time.Until(r.Until).Round(time.Second)).String()+"; then failing calls become dead letters")
	add(r.Advice != "", "What to do", r.Advice)
	return rows
}

// Hint is for the table of all functions. It names the calls that wait for a retry, and the dead letters unless trouble does.
func (s AsyncStatus) Hint(trouble string) string {
	var hints []string
	if r := s.Retries; r.Slowed != "" {
		hints = append(hints, fmt.Sprintf("%s (%s)", r.waitingText(), r.Slowed))
	} else if r.Waiting > 0 {
		hints = append(hints, r.waitingText())
	}
	if dead := s.deadLettersText(); s.Calls.Dead > 0 && dead != trouble {
		hints = append(hints, dead)
	}
	return strings.Join(hints, "; ")
}

func (s AsyncStatus) deadLettersText() string { return format.Count(s.Calls.Dead, "dead letter") }

func (r RetryStatus) waitingText() string {
	if r.Waiting == 1 {
		return "1 call waits for a retry"
	}
	return fmt.Sprintf("%d calls wait for a retry", r.Waiting)
}

// RoughDuration returns a text such as "5m3s", and from an hour on one without seconds.
func RoughDuration(seconds float64) string {
	if seconds < time.Hour.Seconds() {
		return (time.Duration(seconds) * time.Second).String()
	}
	return fmt.Sprintf("%dh%dm", int64(seconds)/3600, int64(seconds)/60%60)
}
