package manifest

import (
	"encoding/json"
	"maps"
	"slices"

	"github.com/openfaas/faas-provider/types"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
)

// originalRequestAnnotation is the annotation of a Deployment that has its originalRequest as JSON, unless that is empty.
const originalRequestAnnotation = "weir.run/requested"

// originalRequest is the part of a request that cannot be told from its Deployment. faas-cli diff
// compares texts, so weir must report a function in the words of the request.
type originalRequest struct {
	// Amounts are those that Kubernetes spells differently, such as 0.5 for limits.cpu.
	Amounts map[string]string `json:"amounts,omitempty"`
	// Labels, Annotations and Env are the names in the request that weir also sets by itself.
	Labels      []string `json:"labels,omitempty"`
	Annotations []string `json:"annotations,omitempty"`
	Env         []string `json:"env,omitempty"`
	// Pause is set if the annotation weir/stopped has become a label.
	Pause *requestedPause `json:"pause,omitempty"`
}

var (
	managedLabels  = []string{FunctionLabel, ManagedByLabel}
	managedEnvVars = []string{NameVariable, NamespaceVariable, DiskSizeVariable, "fprocess", contract.EnvGatewayURL}
)

// annotationsWithOriginalRequest returns the annotations of the Deployment for d.
func annotationsWithOriginalRequest(d *types.FunctionDeployment) map[string]string {
	r := originalRequest{Amounts: map[string]string{}, Labels: presentKeys(deref(d.Labels), managedLabels), Env: presentKeys(d.EnvVars, managedEnvVars)}
	r.Annotations = presentKeys(deref(d.Annotations), []string{evictableVolumesKey})
	r.Pause = requestedPauseOf(d)
	if hasKeys(deref(d.Labels)) && hasKeys(deref(d.Annotations)) {
		r.Labels = append(r.Labels, function.KeysAnnotation)
	}
	for kind, amounts := range map[string]types.FunctionResources{"limits": deref(d.Limits), "requests": deref(d.Requests)} {
		for name, text := range map[string]string{".cpu": amounts.CPU, ".memory": amounts.Memory} {
			if canonicalQuantity(text) != text {
				r.Amounts[kind+name] = text
			}
		}
	}
	annotations := map[string]string{}
	maps.Copy(annotations, deref(d.Annotations))
	delete(annotations, originalRequestAnnotation)
	if text, _ := json.Marshal(r); string(text) != "{}" { // strings cause no error
		annotations[originalRequestAnnotation] = string(text)
	}
	return annotations
}

func presentKeys(m map[string]string, keys []string) []string {
	return slices.DeleteFunc(slices.Clone(keys), func(key string) bool { _, has := m[key]; return !has })
}

// canonicalQuantity returns an amount as the API server stores it, or "" if it is none.
func canonicalQuantity(amount string) string {
	q, err := resource.ParseQuantity(amount)
	if err != nil {
		return ""
	}
	q.RoundUp(resource.Milli)
	return q.String()
}

// RestoreOriginalRequest changes the description of a function that weir has deployed to the words of its
// request. What somebody has changed since then remains visible. c is the function's container.
func RestoreOriginalRequest(info *function.OpenFaaSInfo, pod *corev1.PodSpec, c *corev1.Container) {
	if _, named := info.Labels[FunctionLabel]; !named || info.Labels[ManagedByLabel] != ManagedBy {
		return
	}
	var r originalRequest
	_ = json.Unmarshal([]byte(info.Annotations[originalRequestAnnotation]), &r) // without it, the Deployment's words are used
	delete(info.Annotations, originalRequestAnnotation)
	r.restoreSettings(info)
	for _, key := range managedLabels {
		if !slices.Contains(r.Labels, key) {
			delete(info.Labels, key)
		}
	}
	if info.Annotations[evictableVolumesKey] == tmpVolume && !slices.Contains(r.Annotations, evictableVolumesKey) {
		delete(info.Annotations, evictableVolumesKey)
	}
	delete(info.EnvVars, contract.EnvGatewayURL)
	for _, env := range c.Env {
		if env.ValueFrom == nil && slices.Contains(r.Env, env.Name) {
			if info.EnvVars == nil {
				info.EnvVars = map[string]string{}
			}
			info.EnvVars[env.Name] = env.Value
		}
	}
	for kind, amounts := range map[string]*function.Resources{"limits": info.Limits, "requests": info.Requests} {
		if amounts == nil {
			continue
		}
		for name, amount := range map[string]*string{".cpu": &amounts.CPU, ".memory": &amounts.Memory} {
			if text := r.Amounts[kind+name]; *amount != "" && canonicalQuantity(text) == *amount {
				*amount = text
			}
		}
	}
	for _, secret := range pod.ImagePullSecrets {
		info.Secrets = append(info.Secrets, secret.Name)
	}
	slices.Sort(info.Secrets)
	info.Secrets = slices.Compact(info.Secrets)
}
