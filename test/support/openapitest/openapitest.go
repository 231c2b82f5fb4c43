// Package openapitest loads docs/reference/openapi.yaml for the tests that compare it with weir.
package openapitest

import (
	"maps"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"

	"github.com/weir-run/weir/test/support/programtest"
)

// Load returns the validated document, changed so that its objects reject undocumented fields. The file itself allows
// them, because clients must keep working when weir adds one.
func Load(t testing.TB) *openapi3.T {
	t.Helper()
	doc, err := openapi3.NewLoader().LoadFromFile(programtest.File("docs/reference/openapi.yaml"))
	if err == nil {
		err = doc.Validate(t.Context())
	}
	if err != nil {
		t.Fatalf("openapi.yaml: %v", err)
	}
	for _, ref := range doc.Components.Schemas {
		schema := ref.Value
		if len(schema.AllOf) > 0 { // merge the parts, or each would reject the fields of the others
			merged := openapi3.NewObjectSchema()
			for _, part := range schema.AllOf {
				maps.Copy(merged.Properties, part.Value.Properties)
				merged.Required = append(merged.Required, part.Value.Required...)
			}
			*schema = *merged
		}
		schema.WithoutAdditionalProperties()
	}
	return doc
}
