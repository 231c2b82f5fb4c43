package chart

import (
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// A quota on limits.cpu refuses every pod with a container that has no such limit, also that of helm uninstall.
func TestOneValueGivesAllContainersACPULimit(t *testing.T) {
	const hooks = "services.enabled=true,uninstall.startFunctions=true"
	for values, want := range map[string]int{hooks: 0, hooks + ",resources.limits=null": 0, hooks + ",resources.limits.cpu=1": 3} {
		limited := 0
		for document := range strings.SplitSeq(render(t, chartDir, values), "\n---\n") {
			var workload struct {
				Spec struct {
					Template struct {
						Spec struct {
							Containers []struct {
								Resources struct{ Limits map[string]any }
							}
						}
					}
				}
			}
			if err := yaml.Unmarshal([]byte(document), &workload); err != nil {
				t.Fatal(err)
			}
			for _, c := range workload.Spec.Template.Spec.Containers {
				if c.Resources.Limits["cpu"] != nil {
					limited++
				}
			}
		}
		if limited != want {
			t.Errorf("%s: %d containers have a CPU limit, want %d", values, limited, want)
		}
	}
}
