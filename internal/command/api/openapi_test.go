package api

import (
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/progress"
	"github.com/weir-run/weir/internal/scale/queue/storage"
	"github.com/weir-run/weir/test/support/openapitest"
)

// These tests find routes and fields that docs/reference/openapi.yaml lacks. TestResponsesMatchOpenAPI in cmd/weir
// validates real responses, but sees only those that it asks for.

func TestOpenAPIHasAllAsyncRoutes(t *testing.T) {
	doc := openapitest.Load(t)
	for _, r := range routes {
		if !strings.Contains(r.path, "async") && !strings.Contains(r.path, "dead-letter") {
			continue
		}
		path, methods := r.path, r.methods
		if strings.HasSuffix(path, "/") {
			path += "{name}" // Find ignores the names of parameters
		}
		if methods == nil {
			methods = []string{http.MethodPost}
		}
		for _, method := range methods {
			if item := doc.Paths.Find(path); item == nil || item.GetOperation(method) == nil {
				t.Errorf("openapi.yaml lacks %s %s", method, path)
			} else if public := item.GetOperation(method).Security != nil; public != r.public {
				t.Errorf("%s %s: public is %v, but %v in openapi.yaml", method, path, r.public, public)
			}
		}
	}
}

func TestOpenAPIHasAllFields(t *testing.T) {
	types := map[string]any{
		"Call": storage.Call{}, "Progress": progress.Report{}, "Result": storage.Result{}, "Callback": storage.CallbackStatus{}, "DeadLetter": queue.DeadLetter{},
		"RequestPreview": queue.RequestPreview{}, "CallPage": queue.CallPage{}, "ResultPage": queue.ResultPage{},
		"CanceledPage": queue.CanceledPage{}, "DeadLetterPage": queue.DeadLetterPage{}, "ResentPage": resendResult{},
		"Deleted": deleteDeadLettersResult{}, "Backlog": queue.BacklogSnapshot{}, "StoreStatus": queue.StoreStatus{}, "Notice": queue.StoreNotice{},
	}
	for name, schema := range openapitest.Load(t).Components.Schemas {
		if !schema.Value.Type.Is("object") {
			continue
		}
		if types[name] == nil {
			t.Fatalf("add the Go type of the schema %s to this test", name)
		}
		documented, encoded := map[string]bool{}, map[string]bool{} // true for a field that is always present
		for field := range schema.Value.Properties {
			documented[field] = slices.Contains(schema.Value.Required, field)
		}
		for _, f := range reflect.VisibleFields(reflect.TypeOf(types[name])) {
			if field, options, _ := strings.Cut(f.Tag.Get("json"), ","); f.IsExported() && !f.Anonymous && field != "-" {
				encoded[field] = !strings.Contains(options, "omit")
			}
		}
		if !maps.Equal(documented, encoded) {
			t.Errorf("the fields of %s, and whether they are required:\nopenapi.yaml: %v\nGo:           %v", name, documented, encoded)
		}
	}
}
