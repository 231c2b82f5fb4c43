package watchdog

import (
	"go/ast"
	"go/parser"
	"go/token"
	"reflect"
	"strings"
	"sync"
	"testing"
)

// fieldsOf returns the fields of a struct type as they are written in a file.
func fieldsOf(file, typeName string) (fields []*ast.Field) {
	parsed, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.ParseComments)
	if err != nil {
		panic(err)
	}
	for node := range ast.Preorder(parsed) {
		if spec, ok := node.(*ast.TypeSpec); ok && spec.Name.Name == typeName {
			fields = spec.Type.(*ast.StructType).Fields.List
		}
	}
	return fields
}

// descriptions returns the first paragraph of each setting's comment, by the setting's name.
var descriptions = sync.OnceValue(func() map[string]string {
	all := map[string]string{}
	for _, field := range append(fieldsOf("config.go", "Config"), fieldsOf("settings.go", "envSettings")...) {
		if field.Tag != nil {
			name := reflect.StructTag(strings.Trim(field.Tag.Value, "`")).Get("envconfig")
			first, _, _ := strings.Cut(field.Doc.Text(), "\n\n")
			all[name] = strings.Join(strings.Fields(first), " ")
		}
	}
	return all
})

func TestEachFieldOfConfigHasAComment(t *testing.T) {
	for _, field := range fieldsOf("config.go", "Config") {
		if name := field.Names[0]; name.IsExported() && field.Doc == nil {
			t.Errorf("go doc says nothing about %s", name)
		}
	}
}
