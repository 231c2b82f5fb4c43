package inject

import "slices"

// objectIndex finds objects without a search, so that the time of a run grows only in proportion to its input.
type objectIndex map[indexKey][]*node

type indexKey struct{ kind, namespace, term string }

// anyNamespace is no valid name. Every object is also filed under it.
const anyNamespace = "*"

// add files an object under a term, such as its name or a label that it selects.
func (x objectIndex) add(kind, namespace, term string, o *node) {
	for _, key := range []indexKey{{kind, namespace, term}, {kind, anyNamespace, term}} {
		x[key] = append(x[key], o)
	}
}

// find returns the objects with one of the terms that may be in a namespace. A namespace that is missing is chosen
// when the manifests are applied, so it matches all.
func (x objectIndex) find(kind, namespace string, terms ...string) (found []*node) {
	namespaces := []string{namespace, ""}
	if namespace == "" {
		namespaces = []string{anyNamespace}
	}
	for _, term := range terms {
		for _, n := range namespaces {
			found = append(found, x[indexKey{kind, n, term}]...)
		}
	}
	return found
}

// labelIndexTerms returns the terms of all selectors that may match these labels.
func labelIndexTerms(labels *node) []string {
	terms := []string{""}
	for _, f := range labels.entries() {
		terms = append(terms, f.name+"?", f.name+"="+f.value.String())
	}
	return terms
}

// labelTermCounts has the number of workloads with each of the labelIndexTerms.
type labelTermCounts map[string]int

// mostSelectiveTerms returns the terms of the requirement that the fewest workloads meet. Whatever the selector matches
// has one of them.
func (c labelTermCounts) mostSelectiveTerms(labels, expressions *node) []string {
	requirements := [][]string{{""}}
	for _, f := range labels.entries() {
		requirements = append(requirements, []string{f.name + "=" + f.value.String()})
	}
	for _, e := range expressions.list() {
		switch key := e.get("key").String(); e.get("operator").String() {
		case "Exists":
			requirements = append(requirements, []string{key + "?"})
		case "In":
			var terms []string
			for _, value := range e.get("values").strings() {
				terms = append(terms, key+"="+value)
			}
			requirements = append(requirements, terms)
		}
	}
	return slices.MinFunc(requirements, func(a, b []string) int { return c.sum(a) - c.sum(b) })
}

func (c labelTermCounts) sum(terms []string) (n int) {
	for _, term := range terms {
		n += c[term]
	}
	return n
}
