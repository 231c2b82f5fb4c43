package inject

import (
	"reflect"
	"strings"
	"testing"
)

func withSpec(lines, manifest string) string {
	return strings.Replace(manifest, "\nspec:\n", "\nspec:\n  "+lines+"\n", 1)
}

// wantRecreate checks the first object.
func wantRecreate(t *testing.T, output string, want bool) {
	t.Helper()
	strategy := objects(t, output)[0]["spec"].(map[string]any)["strategy"]
	if reflect.DeepEqual(strategy, map[string]any{"type": "Recreate"}) != want {
		t.Errorf("the strategy is %v, want Recreate: %t\n%s", strategy, want, output)
	}
}

func TestOnlyASingleWriterGetsRecreate(t *testing.T) {
	writer := mounting(claim, "/files", http)
	hpa := object("HorizontalPodAutoscaler", "h", "spec: {scaleTargetRef: {kind: Deployment, name: x}, maxReplicas: 3}")
	for name, c := range map[string]struct {
		input     string
		recreates bool
	}{
		"no replicas":   {writer, true},
		"zero replicas": {withSpec("replicas: 0", writer), true},
		"one replica":   {withSpec("replicas: 1", writer), true},
		"nfs":           {mounting("nfs: {server: a}", "/files", http), true},
		"hostPath":      {mounting("hostPath: {path: /mnt/a}", "/files", http), true},
		"JSON":          {toJSON(withSpec("strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 1}}", writer), "  "), true},
		"empty":         {withSpec("strategy: {}", writer), true},
		"null":          {withSpec("strategy:", writer), true},
		"block":         {withSpec("strategy:\n    rollingUpdate:\n      maxSurge: 25%\n    type: RollingUpdate", writer), true},
		"without type":  {withSpec("strategy:\n    rollingUpdate:\n      maxSurge: 1", writer), true},
		"alias":         {withSpec("x: &s {rollingUpdate: {maxSurge: 1}}\n  strategy: *s", writer), true},
		"merge key":     {withSpec("x: &s {rollingUpdate: {maxSurge: 1}}\n  strategy: {<<: *s}", writer), true},

		"no volume":    {app("x", "", http), false},
		"read-only":    {mounting(claim, "/files, readOnly: true", http), false},
		"two replicas": {withSpec("replicas: 2", writer), false},
		"HPA":          {writer + hpa, false},
		"KEDA":         {writer + object("ScaledObject", "s", "spec: {scaleTargetRef: {name: x}}"), false},
		"a read-only claim": {mounting("persistentVolumeClaim: {claimName: models}", "/files", http) +
			object("PersistentVolumeClaim", "models", "spec: {accessModes: [ReadOnlyMany]}"), false},
		"sockets of a driver": {mounting("csi: {driver: k8s.csi.datadoghq.com}", "/var/run/datadog", http), false},
		"its own maximum":     {withPodAnnotations("weir/max: '2'", writer), false},
		"StatefulSet":         {strings.Replace(writer, "Deployment", "StatefulSet", 1), false},
	} {
		t.Run(name, func(t *testing.T) {
			output, warnings := roundTrip(t, Options{}, c.input)
			wantRecreate(t, output, c.recreates)
			wantWarning(t, warnings, "")
		})
	}
}

// A new image for the sidecar replaces the pod, and so does its removal.
func TestEveryRunStopsTheOldWriterFirst(t *testing.T) {
	writer := mounting(claim, "/files", http)
	injected, _ := must(t, Options{}, writer)
	if back, _ := must(t, Options{Remove: true}, injected); !reflect.DeepEqual(objects(t, back), objects(t, recreating(writer))) {
		t.Errorf("--remove gives\n%s", back)
	}
	rolling := strings.Replace(injected, "type: Recreate", "type: RollingUpdate", 1)
	for _, o := range []Options{{Image: "example.test/a:2"}, {Remove: true}} {
		output, _ := must(t, o, rolling)
		wantRecreate(t, output, true)
	}
}
