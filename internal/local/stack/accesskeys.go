package stack

import (
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/weir-run/weir/internal/base/function"
)

// isKeysAnnotation reports whether a name is meant as weir/keys or weir/owner-keys. Without a slash, it may be a variable of the handler.
func isKeysAnnotation(name string) bool {
	return strings.Contains(name, "/") && function.MeansKeys(name, "")
}

func isKeysNode(n *yaml.Node) bool { return isKeysAnnotation(n.Value) }

// rejectMisplacedKeys makes it a mistake in weir/keys or weir/owner-keys if that is below another key than annotations or labels.
func (p *parser) rejectMisplacedKeys(f *Function, fields []entry) {
	for _, field := range fields {
		if field.key == "annotations" || field.key == "labels" || strings.HasPrefix(field.key, "x-") {
			continue
		}
		for i, name := range field.value.Content {
			if field.value.Kind == yaml.MappingNode && i%2 == 0 && isKeysNode(name) {
				p.rejectKeysBelow(f, field, name)
			}
		}
	}
}

func (p *parser) rejectKeysBelow(f *Function, field entry, name *yaml.Node) {
	annotation := function.KeysAnnotationFor(name.Value, "")
	effect := "closes the function"
	if annotation == function.OwnerKeysAnnotation {
		effect = "has no effect"
	}
	p.warn(name.Line, "%s: %s belongs below annotations:, and %s until it is there", quoteForMessage(field.path), annotation, effect)
	delete(f.Environment, name.Value)
	if f.Annotations == nil {
		f.Annotations = map[string]string{}
	}
	f.Annotations[annotation] += "" // an empty one is a mistake
}
