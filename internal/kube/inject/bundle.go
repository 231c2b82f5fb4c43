package inject

import (
	"cmp"
	"slices"
	"strings"

	"github.com/weir-run/weir/internal/kube/kubespec"
)

// manifestSet is what the whole input says about the surroundings of its workloads.
type manifestSet struct {
	// workloads has the identity and the pod labels of each Deployment and StatefulSet.
	workloads []workloadLabels
	// allServices has those with a selector.
	allServices, policies []*node
	index                 objectIndex
	verdicts              map[*node]kubespec.ServiceVerdict // of allServices
	remembered            int                               // the values in all of these
}

// maxRememberedValues limits the memory of a manifestSet, which is about 300 bytes for each value.
const maxRememberedValues = 500_000

// remember counts a value that the set keeps, and frees what only an edit of it would need.
func (b *manifestSet) remember(n *node) error {
	if n == nil {
		return nil
	}
	b.strip(n)
	if b.remembered > maxRememberedValues {
		return errorAt(n.start, "the Services, policies, roles and other objects that concern workloads have more than %d values together: split the input", maxRememberedValues)
	}
	return nil
}

func (b *manifestSet) strip(n *node) {
	b.remembered++
	if b.remembered > maxRememberedValues { // aliases can make the rest long
		return
	}
	n.written, n.inherited = nil, nil
	for i, f := range n.fields {
		n.fields[i].key = nil
		b.strip(f.value)
	}
	for _, item := range n.items {
		b.strip(item)
	}
}

type workloadLabels struct {
	kind, namespace, name string
	labels                *node
}

// These are kinds in the index, beside those of Kubernetes.
const (
	indexServiceByName     = "Service by name"
	indexBindingByAccount  = "binding by service account"
	indexCalledByAPIServer = "Service that the API server calls"
)

// add reports whether the set may have kept o.
func (b *manifestSet) add(kind string, o *node) (isKept bool) {
	addReference := func(as string, to *node) {
		if to != nil {
			b.index.add(as, to.get("namespace").String(), to.get("name").String(), o)
		}
	}
	// The callers are not kept, because they have large schemas, and only their existence matters.
	addCalledService := func(to *node) {
		if to != nil {
			b.index.add(indexCalledByAPIServer, to.get("namespace").String(), to.get("name").String(), nil)
		}
	}
	switch kind {
	case "Service":
		addReference(indexServiceByName, o.get("metadata"))
		// Other Services, such as those of Knative, say nothing about pods.
		if len(o.get("spec", "selector").entries()) > 0 {
			b.allServices = append(b.allServices, o)
		}
	case "NetworkPolicy":
		b.policies = append(b.policies, o)
	case "LimitRange":
		b.index.add(kind, namespaceOf(o), "", o)
	case "HorizontalPodAutoscaler":
		target := o.get("spec", "scaleTargetRef")
		b.index.add(kind, namespaceOf(o), target.get("kind").String()+"/"+target.get("name").String(), o)
	case "ScaledObject": // of KEDA
		target := o.get("spec", "scaleTargetRef")
		b.index.add(kind, namespaceOf(o), cmp.Or(target.get("kind").String(), "Deployment")+"/"+target.get("name").String(), o)
	case "Role", "ClusterRole", "PersistentVolumeClaim":
		addReference(kind, o.get("metadata"))
	case "RoleBinding", "ClusterRoleBinding":
		for _, subject := range o.get("subjects").list() {
			if subject.get("kind").String() == "ServiceAccount" && subject.get("name").String() != "default" {
				addReference(indexBindingByAccount, subject)
			}
		}
	case "ValidatingWebhookConfiguration", "MutatingWebhookConfiguration":
		for _, webhook := range o.get("webhooks").list() {
			addCalledService(webhook.get("clientConfig", "service"))
		}
		return false
	case "CustomResourceDefinition":
		addCalledService(o.get("spec", "conversion", "webhook", "clientConfig", "service"))
		return false
	case "APIService":
		addCalledService(o.get("spec", "service"))
		return false
	default:
		return false
	}
	return true
}

// finishIndexing does what needs all workloads: it files the objects with selectors, and checks the Services.
func (b *manifestSet) finishIndexing() {
	counts := labelTermCounts{}
	for _, w := range b.workloads {
		for _, term := range labelIndexTerms(w.labels) {
			counts[term]++
		}
	}
	file := func(kind string, o, labels, expressions *node) {
		for _, term := range counts.mostSelectiveTerms(labels, expressions) {
			b.index.add(kind, namespaceOf(o), term, o)
		}
	}
	for _, s := range b.allServices {
		file("Service", s, s.get("spec", "selector"), nil)
	}
	for _, p := range b.policies {
		file("NetworkPolicy", p, p.get("spec", "podSelector", "matchLabels"), p.get("spec", "podSelector", "matchExpressions"))
	}
	b.checkServices()
}

func nameOf(o *node) string { return o.get("metadata", "name").String() }

func namespaceOf(o *node) string { return o.get("metadata", "namespace").String() }

// relatedObjects returns the objects of a kind in the workload's namespace that are filed under one of the terms.
func (w *workload) relatedObjects(kind string, terms ...string) []*node {
	return w.index.find(kind, namespaceOf(w.node), terms...)
}

func filter(all []*node, keep func(*node) bool) (kept []*node) {
	for _, n := range all {
		if keep(n) {
			kept = append(kept, n)
		}
	}
	return kept
}

func (w *workload) podLabels() *node { return w.node.get("spec", "template", "metadata", "labels") }

func hasLabels(labels, wanted *node) bool {
	return !slices.ContainsFunc(wanted.entries(), func(f field) bool {
		return labels.get(f.name) == nil || labels.get(f.name).String() != f.value.String()
	})
}

// selectorMatches evaluates a label selector. An empty one selects everything.
func selectorMatches(selector, labels *node) bool {
	return hasLabels(labels, selector.get("matchLabels")) && !slices.ContainsFunc(selector.get("matchExpressions").list(), func(e *node) bool {
		label, operator := labels.get(e.get("key").String()), e.get("operator").String()
		found := label != nil && (strings.Contains(operator, "Exist") || slices.Contains(e.get("values").strings(), label.String()))
		return found != (operator == "In" || operator == "Exists")
	})
}

// permissions returns the rules of the roles that are bound to the workload's own service account.
func (w *workload) permissions() (rules []*node) {
	for _, binding := range w.relatedObjects(indexBindingByAccount, w.podSpec().get("serviceAccountName").String()) {
		for _, role := range w.relatedObjects(binding.get("roleRef", "kind").String(), binding.get("roleRef", "name").String()) {
			rules = append(rules, role.get("rules").list()...)
		}
	}
	return rules
}
