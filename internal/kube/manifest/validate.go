package manifest

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode"

	"github.com/openfaas/faas-provider/types"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/api/validate/content"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/quantity"
)

// Error has the mistakes of a request. It wraps function.ErrInvalid.
type Error struct {
	Function string
	Mistakes []FieldError
}

// FieldError is an invalid value.
type FieldError struct {
	// Path has the keys that lead to it in a stack file, such as labels and the label's key. It is empty for the name.
	Path []string
	Text string
}

func (e *Error) Error() string {
	return fmt.Sprintf("%v function %.100q: %s", function.ErrInvalid, e.Function, strings.Join(fieldErrors(e.Mistakes).texts(), "\n"))
}

func (e *Error) Unwrap() error { return function.ErrInvalid }

type fieldErrors []FieldError

func fieldPath(path ...string) []string { return path }

// add records the reasons why a value is invalid, if there are any.
func (p *fieldErrors) add(path []string, what, value string, reasons ...string) {
	if len(reasons) > 0 {
		*p = append(*p, FieldError{path, fmt.Sprintf("%s %.100q: %s", what, value, strings.Join(reasons, "; "))})
	}
}

func (p *fieldErrors) addError(path []string, err error) {
	if err != nil {
		*p = append(*p, FieldError{path, err.Error()})
	}
}

func (p fieldErrors) texts() (all []string) {
	for _, m := range p {
		all = append(all, m.Text)
	}
	return all
}

// Validate returns all mistakes in one *Error.
func Validate(d *types.FunctionDeployment) error {
	var p fieldErrors
	p.add(fieldPath(), "name", d.Service, validation.IsDNS1035Label(d.Service)...) // the Service needs a letter at its start
	if d.Namespace != "" {
		p.add(fieldPath("namespace"), "namespace", d.Namespace, validation.IsDNS1123Label(d.Namespace)...)
	}
	if d.Image == "" || strings.ContainsFunc(d.Image, func(r rune) bool { return unicode.IsSpace(r) || unicode.IsControl(r) }) {
		p.add(fieldPath("image"), "image", d.Image, "expected the name of an image, without spaces")
	}
	for _, name := range slices.Sorted(maps.Keys(d.EnvVars)) {
		p.add(fieldPath("environment", name), "environment variable", name, validation.IsEnvVarName(name)...)
	}
	for _, name := range d.Secrets {
		p.add(fieldPath("secrets", name), "secret", name, validation.IsDNS1123Subdomain(name)...)
	}
	p.checkConstraints(d.Constraints)
	p.checkResources("limits", d.Limits)
	p.checkResources("requests", d.Requests)
	p.checkGPUs(quantities(d.Limits), quantities(d.Requests))
	p.checkMetadata(d)
	if len(p) == 0 {
		return nil
	}
	return &Error{d.Service, p}
}

func (p *fieldErrors) checkConstraints(constraints []string) {
	for _, constraint := range constraints {
		key, value, found := strings.Cut(constraint, "=")
		if !found || len(content.IsLabelKey(key))+len(content.IsLabelValue(value)) > 0 {
			p.add(fieldPath("constraints", constraint), "constraint", constraint, "expected key=value with a label of the nodes, such as kubernetes.io/arch=amd64")
		}
	}
}

func (p *fieldErrors) checkResources(kind string, r *types.FunctionResources) {
	all := quantities(r)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if m := checkQuantity(kind, name, all[name]); m != nil && m.Fatal {
			p.add(fieldPath(kind, string(name)), kind+" "+string(name), all[name], m.Text)
		} else if q, err := resource.ParseQuantity(all[name]); err != nil || q.Sign() < 0 {
			p.add(fieldPath(kind, string(name)), kind+" "+string(name), all[name], "expected an amount such as 128Mi of memory, 100m or 0.5 of cpu, or 1 GPU")
		}
	}
}

// checkGPUs applies the rules of Kubernetes, which neither divides nor overcommits devices.
func (p *fieldErrors) checkGPUs(limits, requests map[corev1.ResourceName]string) {
	for _, name := range []corev1.ResourceName{"amd.com/gpu", "intel.com/gpu", "nvidia.com/gpu"} {
		limit, _ := resource.ParseQuantity(limits[name]) // checkResources reports what is no amount
		if limit.MilliValue()%1000 != 0 {
			p.add(fieldPath("limits", string(name)), "limits "+string(name), limits[name], "expected a whole number of GPUs")
		}
		if request, err := resource.ParseQuantity(requests[name]); err == nil && (limits[name] == "" || !request.Equal(limit)) {
			p.add(fieldPath("requests", string(name)), "requests "+string(name), requests[name], "Kubernetes needs the same number in limits; set it only there")
		}
	}
}

func checkQuantity(kind string, name corev1.ResourceName, amount string) *quantity.ValidationError {
	switch name {
	case corev1.ResourceMemory:
		return quantity.CheckMemory(amount, kind == "limits")
	case corev1.ResourceCPU:
		return quantity.CheckCPU(amount)
	}
	return nil
}

// Warnings returns the mistakes of a request that Validate accepts, because its pods may run nevertheless.
func Warnings(d *types.FunctionDeployment) []string {
	var p fieldErrors
	for kind, r := range map[string]*types.FunctionResources{"limits": d.Limits, "requests": d.Requests} {
		for name, amount := range quantities(r) {
			if m := checkQuantity(kind, name, amount); m != nil && !m.Fatal {
				p.add(fieldPath(kind, string(name)), kind+" "+string(name), amount, m.Text)
			}
		}
	}
	return slices.Sorted(slices.Values(p.texts()))
}

func (p *fieldErrors) checkMetadata(d *types.FunctionDeployment) {
	labels, annotations := deref(d.Labels), deref(d.Annotations)
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		p.addError(fieldPath("labels", key), function.CheckLabel(key, labels[key]))
	}
	for _, key := range slices.Sorted(maps.Keys(annotations)) {
		p.addError(fieldPath("annotations", key), function.CheckAnnotationKey(key))
	}
	p.addError(fieldPath("annotations"), apivalidation.ValidateAnnotationsSize(annotations))
	for _, own := range [][2]string{{FunctionLabel, d.Service}, {ManagedByLabel, ManagedBy}} {
		if got, given := labels[own[0]]; given && got != own[1] {
			p.add(fieldPath("labels", own[0]), "label "+own[0], got, fmt.Sprintf("weir sets this label to %q; remove it from the request", own[1]))
		}
	}
	p.checkProbeAnnotations(annotations)
	for _, key := range []string{readyPathKey, healthPathKey} {
		if path := annotations[key]; path != "" && !strings.HasPrefix(path, "/") {
			p.add(fieldPath("annotations", key), "annotation "+key, path, "expected a path that begins with /")
		}
	}
}
