package stack

import (
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/weir-run/weir/internal/base/function"
)

// isKeysAnnotation reports whether a name is meant as weir/keys. Without a slash, it may be a variable of the handler.
func isKeysAnnotation(name string) bool {
	return strings.Contains(name, "/") && function.MeansKeys(name, "")
}

func isKeysNode(n *yaml.Node) bool { return isKeysAnnotation(n.Value) }

// closeIfKeysMisplaced closes a function that has weir/keys below another key than annotations or labels.
func (p *parser) closeIfKeysMisplaced(f *Function, fields []entry) {
	for _, field := range fields {
		if field.key == "annotations" || field.key == "labels" || strings.HasPrefix(field.key, "x-") {
			continue
		}
		i := slices.IndexFunc(field.value.Content, isKeysNode)
		if i < 0 || i%2 == 1 || field.value.Kind != yaml.MappingNode {
			continue
		}
		p.warn(field.value.Content[i].Line, "%s: weir/keys belongs below annotations:, and closes the function until it is there", quoteForMessage(field.path))
		delete(f.Environment, field.value.Content[i].Value)
		if f.Annotations == nil {
			f.Annotations = map[string]string{}
		}
		f.Annotations[function.KeysAnnotation] += "" // an empty one is a mistake
	}
}
