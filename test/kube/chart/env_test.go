package chart

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

// repeatedVariables are those that released charts set even if the value env has them too. They
// have to stay repeated: Kubernetes merges the list by name, so an upgrade that removes one entry
// removes both.
var repeatedVariables = strings.Fields(`WEIR_BASIC_AUTH_PASSWORD_FILE WEIR_BASIC_AUTH_USER
	WEIR_DASHBOARD_LISTEN WEIR_DATA_DIR WEIR_DRAIN_INTERVAL WEIR_HOSTS WEIR_IMAGE_PULL_POLICY WEIR_NAMESPACE
	WEIR_NATS_REPLICAS WEIR_NATS_SYNC WEIR_NATS_URL WEIR_NATS_USER WEIR_POD_NAME WEIR_PROVIDER WEIR_RELEASE
	WEIR_SERVICES WEIR_SHUTDOWN_TIMEOUT`)

// If the chart begins to set a variable that a release has in env, the upgrade drops the user's
// entry, and the next one fails. So the chart must leave a new variable out if env has it.
func TestNewVariablesYieldToEnv(t *testing.T) {
	text := templates(t)["weir.yaml"]
	for _, m := range regexp.MustCompile(`name: ([A-Z][A-Z0-9_]*)[,\s]`).FindAllStringSubmatch(text, -1) {
		condition := `not (hasKey .Values.env "` + m[1] + `")`
		if !slices.Contains(repeatedVariables, m[1]) && !strings.Contains(text, condition) {
			t.Errorf("weir.yaml must set %s only if %s", m[1], condition)
		}
	}
}
