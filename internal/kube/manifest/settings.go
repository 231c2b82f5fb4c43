package manifest

import (
	"maps"
	"slices"
	"strings"

	"github.com/openfaas/faas-provider/types"
	apps "k8s.io/client-go/applyconfigurations/apps/v1"
	meta "k8s.io/client-go/applyconfigurations/meta/v1"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/spelling"
)

const (
	stoppedKey = "weir/stopped"
	// noKeys is the value of weir/keys that admits only weir's password.
	noKeys = "none"
)

// setMetadata sets the labels and annotations of the Deployment and of its pods.
func setMetadata(config *apps.DeploymentApplyConfiguration, d *types.FunctionDeployment) {
	config.Labels, config.Annotations = map[string]string{}, annotationsWithOriginalRequest(d)
	maps.Copy(config.Labels, deref(d.Labels))
	config.Labels[FunctionLabel], config.Labels[ManagedByLabel] = d.Service, ManagedBy

	// weir reads its settings from the Deployment. In the template, each change would replace the pods. Labels stay there
	// all the same, because a NetworkPolicy may select pods by them, except for those that a rollback must not bring back.
	template, selector := config.Spec.Template, deref(config.Spec.Selector)
	template.Labels, template.Annotations = maps.Clone(config.Labels), maps.Clone(deref(d.Annotations))
	maps.DeleteFunc(template.Annotations, func(key, _ string) bool { return function.IsSetting(key) })
	maps.DeleteFunc(template.Labels, func(key, _ string) bool {
		selects := func(e meta.LabelSelectorRequirementApplyConfiguration) bool { return deref(e.Key) == key }
		return (key == stoppedKey || key == function.KeysAnnotation) && !slices.ContainsFunc(selector.MatchExpressions, selects)
	})
	maps.Copy(template.Labels, selector.MatchLabels)

	// kubectl rollout undo replaces the annotations and the template, but not the labels.
	if pause := requestedPauseOf(d); pause != nil {
		config.Labels[stoppedKey] = pause.labelValue()
		delete(config.Annotations, stoppedKey)
	}
	// No hash fits into a label. This one applies only if the annotation is gone.
	if hasKeys(config.Annotations) && !hasKeys(config.Labels) {
		config.Labels[function.KeysAnnotation] = noKeys
	}
}

func hasKeys(all map[string]string) bool {
	_, has := all[function.KeysAnnotation]
	return has
}

// requestedPause has the values of weir/stopped in a request whose annotation has become a label.
type requestedPause struct {
	Annotation string `json:"annotation"`
	Label      string `json:"label,omitempty"`
}

func (p *requestedPause) labelValue() string { return strings.TrimSpace(p.Annotation) }

// requestedPauseOf returns nil unless d has a valid annotation weir/stopped.
func requestedPauseOf(d *types.FunctionDeployment) *requestedPause {
	p := &requestedPause{deref(d.Annotations)[stoppedKey], deref(d.Labels)[stoppedKey]}
	if _, valid := spelling.ParseBool(p.labelValue()); !valid {
		return nil
	}
	return p
}

// restoreSettings hides the labels that setMetadata has added, as long as that changes no meaning:
// a client may deploy what it has read.
func (r *originalRequest) restoreSettings(info *function.OpenFaaSInfo) {
	if hasKeys(info.Annotations) && info.Labels[function.KeysAnnotation] == noKeys && !slices.Contains(r.Labels, function.KeysAnnotation) {
		delete(info.Labels, function.KeysAnnotation)
	}
	if p := r.Pause; p != nil && info.Labels[stoppedKey] == p.labelValue() && info.Annotations[stoppedKey] == "" {
		info.Annotations[stoppedKey], info.Labels[stoppedKey] = p.Annotation, p.Label
		if p.Label == "" {
			delete(info.Labels, stoppedKey)
		}
	}
}
