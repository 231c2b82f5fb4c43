package repo_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// Readers miss an assignment or a call in the header of an if or switch.
func TestNothingHidesInACondition(t *testing.T) {
	positions := token.NewFileSet()
	for _, p := range listPackages(t, root+"/...") {
		directory, _ := inModule(p.ImportPath)
		files, _ := filepath.Glob(filepath.Join(root, directory, "*.go"))
		for _, name := range slices.DeleteFunc(files, func(name string) bool { return strings.HasSuffix(name, "_test.go") }) {
			file, err := parser.ParseFile(positions, name, nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			for node := range ast.Preorder(file) {
				var first ast.Stmt
				switch s := node.(type) {
				case *ast.IfStmt:
					first = s.Init
				case *ast.SwitchStmt:
					first = s.Init
				}
				if first != nil && !declaresOrSetsErr(first) {
					t.Errorf("%s: give this statement its own line", positions.Position(first.Pos()))
				}
			}
		}
	}
}

func declaresOrSetsErr(s ast.Stmt) bool {
	assignment, ok := s.(*ast.AssignStmt)
	return ok && (assignment.Tok == token.DEFINE || !slices.ContainsFunc(assignment.Lhs, func(target ast.Expr) bool {
		name, ok := target.(*ast.Ident)
		return !ok || name.Name != "err" && name.Name != "_"
	}))
}
