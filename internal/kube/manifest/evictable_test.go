package manifest

import (
	"maps"
	"testing"

	"github.com/openfaas/faas-provider/types"
	corev1 "k8s.io/api/core/v1"

	"github.com/weir-run/weir/internal/base/function"
)

func TestTmpKeepsNoNode(t *testing.T) {
	for name, c := range map[string]struct {
		readOnly bool
		// requested is the list in the request, lastRequested that in the one before, and present that of the pods.
		requested, lastRequested, present, want string
	}{
		"writable":               {},
		"writable again":         {present: "weir-tmp"},
		"read-only":              {readOnly: true, want: "weir-tmp"},
		"requested volume":       {readOnly: true, requested: "cache", want: "cache,weir-tmp"},
		"requested tmp":          {readOnly: true, requested: "weir-tmp", want: "weir-tmp"},
		"volume of an edit":      {readOnly: true, present: "cache", want: "cache,weir-tmp"},
		"volume no longer asked": {readOnly: true, lastRequested: "cache", present: "cache,weir-tmp", want: "weir-tmp"},
	} {
		listing := func(volumes string) metadata {
			if volumes == "" {
				return metadata{}
			}
			return metadata{evictableVolumesKey: volumes}
		}
		config, err := Deployment(&types.FunctionDeployment{Service: "f", Image: "i", ReadOnlyRootFilesystem: c.readOnly, Annotations: new(listing(c.requested))}, nil)
		if err != nil {
			t.Fatal(err)
		}
		var present corev1.PodTemplateSpec
		present.Annotations = listing(c.present)
		KeepEvictableVolumes(config, listing(c.lastRequested), &present)
		if got := config.Spec.Template.Annotations[evictableVolumesKey]; got != c.want {
			t.Errorf("%s: the pods get %q, want %q", name, got, c.want)
		}
		if c.present != "" {
			continue
		}
		// faas-cli diff must find no difference.
		info := function.OpenFaaSInfo{Labels: config.Labels, Annotations: metadata{}}
		maps.Copy(info.Annotations, config.Spec.Template.Annotations)
		maps.Copy(info.Annotations, config.Annotations)
		RestoreOriginalRequest(&info, &corev1.PodSpec{}, &corev1.Container{})
		if !maps.Equal(info.Annotations, listing(c.requested)) {
			t.Errorf("%s: listed with %v", name, info.Annotations)
		}
	}
}
