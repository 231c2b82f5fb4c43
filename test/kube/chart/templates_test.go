package chart

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"text/template/parse"
)

// templates returns the text of the chart's templates by file name.
func templates(t *testing.T) map[string]string {
	t.Helper()
	paths, err := filepath.Glob(chartDir + "/templates/*")
	if err != nil || len(paths) == 0 {
		t.Fatalf("%d templates, %v", len(paths), err)
	}
	all := map[string]string{}
	for _, path := range paths {
		all[filepath.Base(path)] = read(t, path)
	}
	return all
}

// readByTemplates returns a function that reports whether a template of objects reads a value,
// by its own name or as part of a group that is passed to range or toYaml.
func readByTemplates(t *testing.T) func(path string) bool {
	t.Helper()
	var r reads
	for name, text := range templates(t) {
		if name == "NOTES.txt" {
			continue
		}
		tree, defined := parse.New(name), map[string]*parse.Tree{}
		tree.Mode = parse.SkipFuncCheck
		if _, err := tree.Parse(text, "", "", defined); err != nil {
			t.Fatal(err)
		}
		for _, tree := range defined {
			r.walk(tree.Root, "")
		}
	}
	return func(path string) bool {
		field := ".Values." + path
		return slices.Contains(r.fields, field) || slices.ContainsFunc(r.groups, func(g string) bool { return strings.HasPrefix(field, g+".") })
	}
}

// reads collects what templates read, as paths from the root such as .Values.store.size.
type reads struct{ fields, groups []string }

// unknown is the path of everything that is not a field of the root.
const unknown = "?"

// walk records what a node reads, and returns the path of its result. dot is the path of ".".
func (r *reads) walk(node parse.Node, dot string) (path string) {
	field := func(base string, names []string) string {
		path := strings.Join(append([]string{base}, names...), ".")
		r.fields = append(r.fields, path)
		return path
	}
	switch n := node.(type) {
	case *parse.DotNode:
		return dot
	case *parse.FieldNode:
		return field(dot, n.Ident)
	case *parse.VariableNode:
		if n.Ident[0] == "$" {
			return field("", n.Ident[1:])
		}
	case *parse.ChainNode:
		return field(r.walk(n.Node, dot), n.Field)
	case *parse.CommandNode:
		for _, arg := range n.Args {
			path = r.walk(arg, dot)
		}
		if len(n.Args) == 1 {
			return path
		}
		if n.Args[0].String() == "toYaml" {
			r.groups = append(r.groups, path)
		}
	case *parse.PipeNode:
		if n == nil {
			break
		}
		for _, command := range n.Cmds {
			path = r.walk(command, dot)
		}
		return path
	case *parse.ListNode:
		if n == nil {
			break
		}
		for _, child := range n.Nodes {
			r.walk(child, dot)
		}
	case *parse.ActionNode:
		r.walk(n.Pipe, dot)
	case *parse.TemplateNode:
		r.walk(n.Pipe, dot)
	case *parse.IfNode:
		r.walk(n.Pipe, dot)
		r.walk(n.List, dot)
		r.walk(n.ElseList, dot)
	case *parse.WithNode:
		r.walk(n.List, r.walk(n.Pipe, dot))
		r.walk(n.ElseList, dot)
	case *parse.RangeNode:
		group := r.walk(n.Pipe, dot)
		r.groups = append(r.groups, group)
		r.walk(n.List, unknown)
		r.walk(n.ElseList, dot)
	}
	return unknown
}
