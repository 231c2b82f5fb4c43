//go:build !nokubernetes

package cli

import (
	"encoding/json"
	"fmt"
	"regexp"

	kubeyaml "sigs.k8s.io/yaml"
)

// unreadablePattern matches what JSON leaves unescaped, but YAML refuses or takes for a line break.
var unreadablePattern = regexp.MustCompile(`[\x{7f}-\x{9f}\x{fffe}\x{ffff}]`)

// marshalManifest returns the manifest of an object. The library reads its JSON as YAML, which needs more escapes.
func marshalManifest(object any) ([]byte, error) {
	text, err := json.Marshal(object)
	if err != nil {
		return nil, err
	}
	return kubeyaml.JSONToYAML(unreadablePattern.ReplaceAllFunc(text, func(character []byte) []byte {
		return fmt.Appendf(nil, `\u%04x`, []rune(string(character))[0])
	}))
}
