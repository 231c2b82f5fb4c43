package policy

import (
	"slices"

	"github.com/weir-run/weir/internal/base/contract"
)

// SummaryRow is a labelled row below a summary. Both parts are for people, and their words may change.
type SummaryRow struct {
	Label string `json:"label"`
	Text  string `json:"text"`
}

// Summary is the state of a function. The headline has the result and its one cause; all else is a fact.
type Summary struct {
	Headline string
	Facts    []SummaryRow
}

// Add appends a fact, unless text is empty.
func (m *Summary) Add(label, text string) {
	if text != "" {
		m.Facts = append(m.Facts, SummaryRow{label, text})
	}
}

// OverrideHeadline sets a more urgent headline. The previous one moves to the first fact.
func (m *Summary) OverrideHeadline(headline string) {
	if len(m.Facts) > 0 && m.Facts[0].Label == "Scaling" {
		m.Facts[0].Text += "; " + m.Headline // labels are unique
	} else {
		m.Facts = slices.Insert(m.Facts, 0, SummaryRow{"Scaling", m.Headline})
	}
	m.Headline = headline
}

// SummaryContext is what a summary tells besides the Decision, as of the same evaluation.
type SummaryContext struct {
	// Open is the number of requests and connections.
	Open int
	// Failure is why no pod can start, StartReason why some have not.
	Failure, StartReason string
	// Requests wait for AwaitedDependency. NeededBy is the function whose request was the last
	// activity of this one. Both are NAME.NAMESPACE or empty.
	AwaitedDependency, NeededBy string
	// OldPod is Function.AwaitedPod, and OldProcess the same for a local function.
	OldPod, OldProcess string
	// OldProcessServes is Function.AwaitedPodServes.
	OldProcessServes string
	// MaxAdvice is that of the Function.
	MaxAdvice string
	// WaitsFor is the resource that a pod lacks while requests wait, or empty.
	WaitsFor contract.Resource
	// LostNodes are the nodes of lost pods. Exclusive is that of the Function.
	LostNodes []string
	Exclusive bool
	// Crashed: the pods that Failure and StartReason are about have served before.
	Crashed bool
}
