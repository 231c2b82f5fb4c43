package compat

import (
	"cmp"
	"go/types"
	"reflect"
	"strings"
	"testing"
)

// documents are the JSON documents of weir's API. If a Go type is renamed, change only typeName.
var documents = []struct{ name, pkg, typeName string }{
	{"call", "internal/scale/queue/storage", "Call"},
	{"calls", "internal/scale/queue", "CallPage"},
	{"dead-letter", "internal/scale/queue", "DeadLetter"},
	{"dead-letters", "internal/scale/queue", "DeadLetterPage"},
	{"dead-letters-resent", "internal/command/api", "resendResult"},
	{"dead-letters-deleted", "internal/command/api", "deleteDeadLettersResult"},
	{"call-request", "internal/scale/queue", "RequestPreview"},
	{"backlog", "internal/scale/queue", "BacklogSnapshot"},
	{"calls-canceled", "internal/scale/queue", "CanceledPage"},
	{"function", "internal/command/api", "functionDescription"},
	{"functions", "internal/command/api", "functionStatus"},
	{"status-function", "internal/command/api", "functionReadiness"},
	{"status-functions", "internal/command/api", "functionReadiness"},
	{"deployment", "github.com/openfaas/faas-provider/types", "FunctionDeployment"},
	{"deletion", "github.com/openfaas/faas-provider/types", "DeleteFunctionRequest"},
	{"secret", "github.com/openfaas/faas-provider/types", "Secret"},
	{"log-line", "github.com/openfaas/faas-provider/logs", "Message"},
	{"log-end", "internal/command/api", "logErrorMessage"},
	{"status-row", "internal/command/api", "Row"},
	{"info-stack", "internal/command/api", "StackHealth"},
}

// TestJSON lists the fields of JSON documents by their Go types. It includes those that
// TestRunningPrograms does not see, because they occur only on Kubernetes or after a failure.
//
//test:slow
func TestJSON(t *testing.T) {
	t.Parallel()
	l := newLoader(t)
	api, _ := l.source("internal/command/api")
	queue, _ := l.source("internal/scale/queue")
	storage, _ := l.source("internal/scale/queue/storage")
	loaded := map[string]*types.Package{"internal/command/api": api, "internal/scale/queue": queue, "internal/scale/queue/storage": storage}
	w := &jsonWalker{lines: surface{}, seen: map[*types.Struct]bool{}}
	for _, d := range documents {
		if loaded[d.pkg] == nil {
			loaded[d.pkg] = l.exports(d.pkg)
		}
		o := loaded[d.pkg].Scope().Lookup(d.typeName)
		if o == nil {
			t.Fatalf("%s has no type %s; if it was renamed, change it in documents", d.pkg, d.typeName)
		}
		w.walk(d.name+" ", o.Type())
	}
	for _, name := range api.Scope().Names() {
		s, ok := api.Scope().Lookup(name).Type().Underlying().(*types.Struct)
		if ok && !w.seen[s] && strings.Contains(s.String(), `json:\"`) {
			t.Errorf("api.%s has JSON fields: add it to documents", name)
		}
	}
	check(t, "testdata/json.txt", w.lines)
}

// jsonWalker lists the values that encoding/json writes for a type.
type jsonWalker struct {
	lines surface
	seen  map[*types.Struct]bool
}

func (w *jsonWalker) walk(path string, t types.Type) {
	if types.NewMethodSet(t).Lookup(nil, "MarshalText") != nil || t.Underlying().String() == "[]byte" {
		w.lines.add("%s string", path)
		return
	}
	switch t := t.Underlying().(type) {
	case *types.Pointer:
		w.walk(path, t.Elem())
	case *types.Slice:
		w.walk(path+"[]", t.Elem())
	case *types.Map:
		w.walk(path+".*", t.Elem())
	case *types.Struct:
		w.walkFields(path, t)
	case *types.Basic:
		if t.Info()&types.IsNumeric != 0 {
			w.lines.add("%s number", path)
		} else {
			w.lines.add("%s %s", path, t)
		}
	default:
		w.lines.add("%s any", path)
	}
}

func (w *jsonWalker) walkFields(path string, s *types.Struct) {
	w.seen[s] = true
	for i := range s.NumFields() {
		f := s.Field(i)
		name, _, _ := strings.Cut(reflect.StructTag(s.Tag(i)).Get("json"), ",")
		switch {
		case f.Embedded() && name == "":
			w.walk(path, f.Type())
		case f.Exported() && name != "-":
			w.walk(path+"."+cmp.Or(name, f.Name()), f.Type())
		}
	}
}
