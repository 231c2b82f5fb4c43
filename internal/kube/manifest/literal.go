package manifest

import (
	"regexp"
	"strings"

	apps "k8s.io/client-go/applyconfigurations/apps/v1"
)

// expandedPattern matches the dollars that Kubernetes does not pass on: $$ is one $, and $(NAME) is a variable.
var expandedPattern = regexp.MustCompile(`\$+\(|\$\$+`)

// EscapeVariables keeps Kubernetes from expanding anything in the values of a container's variables. Call it only once.
func EscapeVariables(config *apps.DeploymentApplyConfiguration, containerName string) {
	for _, variable := range containerOf(config, containerName).Env {
		if variable.Value != nil {
			*variable.Value = expandedPattern.ReplaceAllStringFunc(*variable.Value, func(dollars string) string {
				return strings.ReplaceAll(dollars, "$", "$$")
			})
		}
	}
}
