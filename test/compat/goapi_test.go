package compat

import (
	"go/types"
	"maps"
	"slices"
	"strings"
	"testing"
)

// TestGoAPI lists the exported names of all public packages, with their types, fields and methods.
//
//test:slow
func TestGoAPI(t *testing.T) {
	t.Parallel()
	l := newLoader(t)
	var objects []types.Object
	for _, path := range slices.Sorted(maps.Keys(l.packages)) {
		dir, ours := strings.CutPrefix(path, module+"/")
		if !ours || strings.Contains(path+"/", "/internal/") || l.packages[path].Name == "main" {
			continue
		}
		l.source(dir) // so that go test does not use a cached result after a change
		scope := l.exports(path).Scope()
		for _, name := range scope.Names() {
			if o := scope.Lookup(name); o.Exported() {
				objects = append(objects, o)
			}
		}
	}
	a := &goAPI{lines: surface{}, names: map[types.Type]string{}}
	for _, o := range objects {
		a.learnName(o)
	}
	for _, o := range objects {
		a.describe(o)
	}
	check(t, "testdata/go.txt", a.lines)
}

// goAPI describes names in lines of the form "NAME KIND TYPE".
type goAPI struct {
	lines surface
	names map[types.Type]string // the public name of each type
}

func publicName(o types.Object) string {
	return strings.TrimPrefix(o.Pkg().Path(), module+"/") + "." + o.Name()
}

func (a *goAPI) learnName(o types.Object) {
	t, isNamed := types.Unalias(o.Type()).(*types.Named)
	if _, isType := o.(*types.TypeName); isType && isNamed {
		a.names[t] = publicName(o)
	}
}

func (a *goAPI) describe(o types.Object) {
	name := publicName(o)
	switch o := o.(type) {
	case *types.Const:
		if t := a.text(o.Type()); t == "limiter.Cause" { // its values are texts for logs
			a.lines.add("%s const %s", name, t)
		} else {
			a.lines.add("%s const %s = %s", name, t, o.Val().ExactString())
		}
	case *types.Var:
		a.lines.add("%s var %s", name, a.text(o.Type()))
	case *types.Func:
		a.lines.add("%s %s", name, a.text(o.Type()))
	case *types.TypeName:
		a.describeType(name, types.Unalias(o.Type()))
	}
}

func (a *goAPI) describeType(name string, t types.Type) {
	if s, ok := t.Underlying().(*types.Struct); ok {
		a.lines.add("%s type struct", name)
		for f := range s.Fields() {
			if f.Exported() {
				a.lines.add("%s.%s field %s", name, f.Name(), a.text(f.Type()))
			}
		}
	} else { // an interface is one line, because a new method breaks its implementations
		a.lines.add("%s type %s", name, a.text(t.Underlying()))
	}
	if types.Comparable(t) {
		a.lines.add("%s is comparable", name)
	}
	a.lines.add("%s is identical to %s", name, a.text(t)) // an alias must remain one
	for kind, receiver := range map[string]types.Type{"method": t, "pointer method": types.NewPointer(t)} {
		for m := range types.NewMethodSet(receiver).Methods() {
			if m.Obj().Exported() {
				a.lines.add("%s.%s %s %s", name, m.Obj().Name(), kind, a.text(m.Type()))
			}
		}
	}
}

// text returns a type with public names, and without the names of parameters.
func (a *goAPI) text(t types.Type) string {
	t = types.Unalias(t)
	if name, ok := a.names[t]; ok {
		return name
	}
	switch t := t.(type) {
	case *types.Pointer:
		return "*" + a.text(t.Elem())
	case *types.Slice:
		return "[]" + a.text(t.Elem())
	case *types.Map:
		return "map[" + a.text(t.Key()) + "]" + a.text(t.Elem())
	case *types.Signature:
		text := "func(" + a.list(t.Params())
		if t.Variadic() {
			text += "..."
		}
		if t.Results().Len() == 0 {
			return text + ")"
		}
		return text + ") (" + a.list(t.Results()) + ")"
	}
	return types.TypeString(t, nil)
}

func (a *goAPI) list(variables *types.Tuple) string {
	var all []string
	for v := range variables.Variables() {
		all = append(all, a.text(v.Type()))
	}
	return strings.Join(all, ", ")
}
