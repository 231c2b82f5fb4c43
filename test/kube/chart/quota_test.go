package chart

import (
	"reflect"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// podTemplate has the fields that decide whether a namespace admits a pod, and a node takes it.
type podTemplate struct {
	Metadata struct{ Labels map[string]string }
	Spec     struct {
		Containers        []struct{ Resources any }
		InitContainers    []struct{ Resources any } `yaml:"initContainers"`
		PriorityClassName string                    `yaml:"priorityClassName"`
		NodeSelector      any                       `yaml:"nodeSelector"`
		Tolerations       any
		Affinity          struct {
			NodeAffinity any `yaml:"nodeAffinity"`
		}
	}
}

func podTemplatesByKind(t *testing.T, manifests string) map[string]podTemplate {
	templates := map[string]podTemplate{}
	for document := range strings.SplitSeq(manifests, "\n---\n") {
		var object struct {
			Kind string
			Spec struct{ Template podTemplate }
		}
		if err := yaml.Unmarshal([]byte(document), &object); err != nil {
			t.Fatal(err)
		}
		templates[object.Kind] = object.Spec.Template
	}
	return templates
}

// A LimitRange or a quota that admits weir must admit the Job of helm uninstall. They add up the resources of a pod's
// containers, but not those of its init containers.
func TestCleanupJobFitsWhereWeirDoes(t *testing.T) {
	for _, values := range []string{
		"resources.limits=null",
		"resources.limits.cpu=1,resources.requests.memory=256Mi",
		"priorityClassName=high,nodeSelector.pool=a,tolerations[0].key=a,podLabels.team=a",
		"affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[0].matchExpressions[0].key=a",
	} {
		for hooks, initContainers := range map[string]int{"services.enabled=true": 0, "uninstall.startFunctions=true": 0, "services.enabled=true,uninstall.startFunctions=true": 1} {
			templates := podTemplatesByKind(t, render(t, chartDir, values, hooks))
			weir := templates["Deployment"]
			job := templates["Job"]
			want := weir.Spec
			if initContainers > 0 {
				want.InitContainers = want.Containers
			}
			if len(want.Containers) != 1 || !reflect.DeepEqual(job.Spec, want) {
				t.Errorf("%s,%s: the Job has\n%+v, want\n%+v", values, hooks, job.Spec, want)
			}
			// With weir's own labels, it would be taken for an instance.
			if labels := job.Metadata.Labels; labels["team"] != weir.Metadata.Labels["team"] || labels["app.kubernetes.io/name"] != "" {
				t.Errorf("%s,%s: the Job's pod has the labels %v", values, hooks, labels)
			}
		}
	}
}

// With a sidecar that never exits, the Job would not end.
func TestCleanupJobAsksForNoSidecar(t *testing.T) {
	const key = "sidecar.istio.io/inject"
	for value, want := range map[string]string{"yes": "", "disabled": "disabled"} {
		templates := podTemplatesByKind(t, render(t, chartDir, `podLabels.sidecar\.istio\.io/inject=`+value, "services.enabled=true"))
		if got := templates["Job"].Metadata.Labels[key]; got != want {
			t.Errorf("podLabels has %s=%s: the Job has %q, want %q", key, value, got, want)
		}
	}
}
