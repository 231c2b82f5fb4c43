package stack

import (
	"strings"
	"testing"
)

var hello = NewFunction{Name: "hello", Lang: "node"}

func TestAddFunctionKeepsTheFile(t *testing.T) {
	const entry = "  hello:\n    lang: node\n    handler: ./hello\n    image: hello:latest\n    annotations:\n      weir/zero: \"true\"\n"
	const flow = `hello: {lang: "node", handler: ./hello, image: "hello:latest", annotations: {weir/zero: "true"}}`
	// The addition belongs in the place of §.
	for name, c := range map[string]struct{ text, added string }{
		"empty":           {"§", "functions:\n" + entry},
		"only comments":   {"# soon\n§", "functions:\n" + entry},
		"no functions":    {"provider: {name: openfaas}\n§", "functions:\n" + entry},
		"no entries":      {"functions: # mine\n§version: 1.0\n", entry},
		"no last newline": {"functions:\n  a: {fprocess: cat}§", "\n" + entry},
		"comments":        {"# top\nfunctions:\n  a:   # first\n    fprocess: 'cat'\n\n# b:\n  c: {}\n    # of c\n§\n# next\nconfiguration:\n  copy: [x]\n", entry},
		"script":          {"functions:\n  a:\n    fprocess: |\n      cat\n      # end\n§\nversion: 1.0\n", entry},
		"two documents":   {"---\nfunctions:\n  a: {}\n§---\nother: 1\n", entry},
		"four spaces":     {"functions:\n    a: {}\n§", strings.ReplaceAll(entry, "  ", "    ")},
		"Windows":         {"\ufefffunctions:\r\n  a: {}\r\n§", strings.ReplaceAll(entry, "\n", "\r\n")},
		"anchors":         {"x-all: &all {fprocess: cat}\nfunctions:\n  a:\n    <<: *all\n§", entry},
		"variables":       {"functions:\n  a: {image: ${IMAGE:-a}}\n§", entry},
		"braces":          {"functions: {§a: {fprocess: cat}} # end\n", flow + ", "},
		"empty braces":    {"functions: {§}\n", flow},
		"all in braces":   {"{x-é: {}, functions: {§}}\n", flow},
	} {
		got, _, err := AddFunction([]byte(strings.Replace(c.text, "§", "", 1)), "stack.yaml", hello)
		if want := strings.Replace(c.text, "§", c.added, 1); err != nil || string(got) != want {
			t.Errorf("%s: %v\n%s\nwant\n%s", name, err, got, want)
		}
	}
}

func TestAddFunctionTakesThePrefixOfTheLastBuiltImage(t *testing.T) {
	for text, want := range map[string]string{
		"functions: {a: {handler: a, image: 'r.test:5000/me/a:1'}, b: {image: other.test/b}}": "r.test:5000/me/hello:latest",
		"functions:\n  a:\n    handler: a\n    image: ${REGISTRY:-r.test/me}/a\n":             "${REGISTRY:-r.test/me}/hello:latest",
		"functions:\n  a:\n    handler: a\n    image: ${IMAGE:-r.test/a}\n":                   "hello:latest",
	} {
		if _, image, err := AddFunction([]byte(text), "stack.yaml", hello); err != nil || image != want {
			t.Errorf("%s: %q, %v; want %q", text, image, err, want)
		}
	}
}

func TestAddFunctionRefuses(t *testing.T) {
	for text, want := range map[string]string{
		"functions:\n  hello: {}\n":                       "stack.yaml:2: the function hello exists already",
		"functions: [\n":                                  "invalid YAML",
		"services:\n  web: {}\n":                          "has no key functions",
		"functions:\n- a\n":                               "cannot add to this file",
		"x-all: &all {a: {}}\nfunctions: *all\n":          "cannot add to this file",
		"functions:\n  a:\n    fprocess: |+\n      x\n\n": "cannot add to this file",
	} {
		if _, _, err := AddFunction([]byte(text), "stack.yaml", hello); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
}

func FuzzAddFunction(f *testing.F) {
	f.Add("functions:\n  a: {fprocess: cat}\n")
	f.Add("functions: {a: {handler: a, image: r/a}}")
	f.Add("\xff\xfef\x00u\x00n\x00c\x00t\x00i\x00o\x00n\x00s\x00:\x00\n\x00")
	f.Fuzz(func(t *testing.T, text string) {
		before, invalid := Parse([]byte(text), "stack.yaml", Options{Cluster: true, Images: true})
		result, _, err := AddFunction([]byte(text), "stack.yaml", hello)
		if invalid != nil || err != nil {
			return
		}
		after, err := Parse(result, "stack.yaml", Options{Cluster: true, Images: true})
		if err != nil || len(after.Functions) != len(before.Functions)+1 {
			t.Errorf("%v:\n%s", err, result)
		}
	})
}
