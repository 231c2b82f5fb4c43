package inject

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
)

// workload is a Deployment or StatefulSet, as it is in the input.
type workload struct {
	*injector
	node       *node
	kind, name string
	record     injectionRecord
}

var (
	annotationsPath = []string{"metadata", "annotations"}
	containersPath  = []string{"spec", "template", "spec", "containers"}
)

func (w *workload) podSpec() *node { return w.node.get("spec", "template", "spec") }

func isSidecar(container *node) bool { return container.get("name").String() == contract.ObserverName }

// appContainers returns the containers, except for the sidecar.
func (w *workload) appContainers() []*node {
	return slices.DeleteFunc(slices.Clone(w.node.get(containersPath...).list()), isSidecar)
}

// allContainers also returns the init containers.
func (w *workload) allContainers() []*node {
	return slices.Concat(w.appContainers(), w.podSpec().get("initContainers").list())
}

// longRunningContainers returns the containers that run as long as the pod, except for the sidecar.
func (w *workload) longRunningContainers() []*node {
	return append(w.appContainers(), w.nativeSidecars()...)
}

func (w *workload) nativeSidecars() []*node {
	return filter(w.podSpec().get("initContainers").list(), func(c *node) bool { return c.get("restartPolicy").String() == "Always" })
}

func (w *workload) warn(format string, args ...any) {
	w.warnAt(w.node.parsedOriginal().start, "%s %.253q %s", w.kind, w.name, fmt.Sprintf(format, args...))
}

// labelsAndAnnotations returns the labels and annotations of an object.
func labelsAndAnnotations(o *node) function.SpecSources {
	read := func(path ...string) map[string]string {
		m := map[string]string{}
		for _, f := range o.get(path...).entries() {
			m[f.name] = f.value.String()
		}
		return m
	}
	return function.SpecSources{
		Namespace:   cmp.Or(o.get("metadata", "namespace").String(), "default"),
		Annotations: read(annotationsPath...), Labels: read("metadata", "labels"),
		TemplateAnnotations: read("spec", "template", "metadata", "annotations"), TemplateLabels: read("spec", "template", "metadata", "labels"),
	}
}

// specOf returns what weir makes of these settings.
func specOf(settings function.SpecSources) function.Spec {
	spec, _, _ := function.Parse(settings)
	return spec
}

// wholeNumber returns the value of a number, in any spelling of YAML 1.1.
func (n *node) wholeNumber() (value int, ok bool) {
	if i, err := strconv.ParseInt(n.String(), 0, 64); err == nil {
		return int(i), true
	}
	f, err := strconv.ParseFloat(n.String(), 64)
	return int(f), err == nil && f == float64(int32(f))
}

// int returns the value of a whole number, or else 0.
func (n *node) int() int {
	if i, ok := n.wholeNumber(); ok {
		return i
	}
	return 0
}

// expectedFieldTypes are the types of the fields that this package reads. [] is every item, and * every value.
var expectedFieldTypes = []struct {
	path string
	kind nodeKind
}{
	{"metadata.name", kindString},
	{"metadata.annotations.*", kindString},
	{"metadata.labels.*", kindString},
	{"spec.replicas", kindNumber},
	{"spec.strategy.type", kindString},
	{"spec.template.metadata.annotations.*", kindString},
	{"spec.template.metadata.labels.*", kindString},
	{"spec.template.spec.hostNetwork", kindBool},
	{"spec.template.spec.terminationGracePeriodSeconds", kindNumber},
	{"spec.template.spec.securityContext.runAsUser", kindNumber},
	{"spec.template.spec.volumes.[]", kindMapping},
	{"spec.template.spec.initContainers.[].ports.[].containerPort", kindNumber},
	{"spec.template.spec.containers.[].name", kindString},
	{"spec.template.spec.containers.[].image", kindString},
	{"spec.template.spec.containers.[].ports.[].containerPort", kindNumber},
	{"spec.template.spec.containers.[].lifecycle.preStop", kindMapping},
}

// checkKindAtPath checks the type of the values at a path, and of those on the way. Each may be missing or null.
func checkKindAtPath(n *node, want nodeKind, path ...string) error {
	return checkKindRecursive(n, want, "", path)
}

func checkKindRecursive(n *node, want nodeKind, name string, path []string) error {
	if n.isMissingOrNull() {
		return nil
	}
	here := want
	if len(path) > 0 {
		here = kindMapping
		if path[0] == "[]" {
			here = kindList
		}
	}
	switch _, whole := n.wholeNumber(); {
	case n.kind != here && here == kindString && n.kind != kindMapping && n.kind != kindList:
		return errorAt(n.start, "%s is %.80s, expected a string: put it in quotes", name, n.value)
	case n.kind != here:
		return errorAt(n.start, "%s is %s, expected %s", name, n.kind, here)
	case here == kindNumber && (!whole || strings.HasPrefix(n.value, "-")):
		return errorAt(n.start, "%s is %.80s, expected a whole number that is not negative", name, n.value)
	case len(path) == 0:
		return nil
	}
	for i, item := range n.items {
		if err := checkKindRecursive(item, want, fmt.Sprintf("%s[%d]", name, i), path[1:]); err != nil {
			return err
		}
	}
	for _, f := range n.fields {
		if path[0] != "*" && path[0] != f.name {
			continue
		}
		if err := checkKindRecursive(f.value, want, strings.TrimPrefix(name+"."+renderStyle{}.renderKey(f), "."), path[1:]); err != nil {
			return err
		}
	}
	return nil
}

// checkEditable rejects a workload that cannot be edited, and reads its record.
func (w *workload) checkEditable() error {
	if w.node.flaw != nil {
		return w.node.flaw
	}
	for _, s := range expectedFieldTypes {
		if err := checkKindAtPath(w.node, s.kind, strings.Split(s.path, ".")...); err != nil {
			return err
		}
	}
	if w.name == "" && w.node.get("metadata", "generateName").String() == "" {
		return errorAt(w.node.start, "the %s has no metadata.name", w.kind)
	}
	containers := w.node.get(containersPath...)
	if len(w.appContainers()) == 0 {
		return errorAt(cmp.Or(containers, w.node).start, "%s %.253q has no containers in spec.template.spec.containers", w.kind, w.name)
	}
	names := map[string]bool{}
	for _, c := range slices.Concat(containers.items, w.podSpec().get("initContainers").list()) {
		name := c.get("name").String()
		if name == "" {
			return errorAt(c.start, "a container has no name")
		}
		if names[name] {
			return errorAt(c.start, "two containers are called %.80q: rename one", name)
		}
		names[name] = true
	}
	return w.readInjectionRecord()
}
