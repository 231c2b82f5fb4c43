package autoscaler

import "slices"

// Fact is a labelled row below a summary. Both parts are for people, and their words may change.
type Fact struct {
	Label string `json:"label"`
	Text  string `json:"text"`
}

// summary is the state of a function. The headline has the result and its one cause; all else is a fact.
type summary struct {
	headline string
	facts    []Fact
}

// add appends a fact, unless text is empty.
func (m *summary) add(label, text string) {
	if text != "" {
		m.facts = append(m.facts, Fact{label, text})
	}
}

// lead sets a more urgent headline. The previous one moves to the first fact.
func (m *summary) lead(headline string) {
	if len(m.facts) > 0 && m.facts[0].Label == "Scaling" {
		m.facts[0].Text += "; " + m.headline // labels are unique
	} else {
		m.facts = slices.Insert(m.facts, 0, Fact{"Scaling", m.headline})
	}
	m.headline = headline
}
