package api

import (
	"fmt"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/retry"
)

// AsyncStatus describes the asynchronous calls of a function, in all instances.
type AsyncStatus struct {
	// Retries is zero if no call waits for a retry.
	Retries RetryStatus `json:"retries,omitzero"`
	// Calls is zero if the function has neither unfinished calls nor dead letters.
	Calls queue.Progress `json:"calls,omitzero"`
}

// RetryStatus describes the calls that wait for a retry.
type RetryStatus struct {
	queue.RetryStats
	// Why and Advice are set while retries are slowed. Only the server knows how its user writes a label.
	Why    string `json:"why,omitempty"`
	Advice string `json:"advice,omitempty"`
}

// AsyncStatus describes the asynchronous calls of a function. It does not wait for the store.
func (a *API) AsyncStatus(ref function.Ref) (s AsyncStatus) {
	if a.cfg.Retries != nil {
		s.Retries = explainRetries(a.cfg.Retries(ref))
	}
	if a.cfg.Progress != nil {
		s.Calls = a.cfg.Progress(ref)
	}
	return s
}

// DeadLetterCount counts the dead letters that a scope can list. It does not wait for the store.
func (a *API) DeadLetterCount(scope Scope) (n int) {
	if !scope.IsOwner() && a.cfg.DeadLetterCount != nil {
		return a.cfg.DeadLetterCount()
	}
	for e := range a.FunctionsIn(scope) {
		n += a.AsyncStatus(e.Function().Ref).Calls.Dead
	}
	return n
}

// StoreProblems says which parts of the store are full, and which calls have no function. An owner learns only of
// their own functions. It does not wait for the store.
func (a *API) StoreProblems(scope Scope) (texts []string) {
	if a.cfg.Notices == nil {
		return nil
	}
	for _, n := range a.cfg.Notices() {
		ref, _ := function.ParseRef(n.Function, "")                                 // the zero value if it is about no function
		if n.Kind != queue.NoticeCallbacks && scope.reaches(a.cfg.Fleet.Get(ref)) { // some callbacks wait on any busy day
			texts = append(texts, n.Text)
		}
	}
	return texts
}

func explainRetries(r queue.RetryStats) RetryStatus {
	if r.Waiting == 0 {
		return RetryStatus{}
	}
	s := RetryStatus{RetryStats: r}
	switch r.Slowed {
	case retry.RateLimited:
		s.Why = "many calls fail"
		s.Advice = "if a database or API behind the function has a limit, set " + contract.SettingName("weir/async-concurrency") +
			" to what it can take at once, or " + contract.SettingName("weir/async-rate") + " to its quota, such as 10/s; that also spares it the failing attempts"
	case retry.Outage:
		s.Why = "all calls fail"
		s.Advice = "repair the function or what it needs, and the calls go on by themselves; to wait for longer, raise " +
			contract.SettingName("weir/retry-max-wait")
	}
	if s.Why != "" && r.LastStatus != 0 { // an instance that has taken over an outage may have seen no failure yet
		s.Why += fmt.Sprintf(", the last with status %d", r.LastStatus)
	}
	return s
}
