package stack

import (
	"fmt"
	"strings"
	"testing"
)

func TestCommandThatNeedsAShellIsNotSilent(t *testing.T) {
	for command, operator := range map[string]string{
		"true && echo second": "&&", "echo 'a'|wc": "|", `echo "it's" >> log`: ">>", "app 2>&1": ">", "a || b": "||",
		"sh -c 'a && b | c > d'": "", `grep -E "a\"|b"`: "", `convert - -resize 9x9\> -`: "", "curl http://a/?b=1&c=2": "",
	} {
		for _, form := range []string{"functions:\n f:\n  fprocess: %q\n", "functions:\n f:\n  environment: {fprocess: %q}\n"} {
			file, err := Parse(fmt.Appendf(nil, form, command), "f.yml", options(false))
			if err != nil {
				t.Fatal(err)
			}
			got := strings.Join(file.Warnings, "\n")
			if strings.Contains(got, "gets "+operator+" as an argument: write sh -c") != strings.HasPrefix(got, "f.yml:3: f.") || (got == "") != (operator == "") {
				t.Errorf("%s: got %q, want a warning of %q", command, got, operator)
			}
		}
	}
}

func TestFileOfAnotherToolIsNamed(t *testing.T) {
	for _, c := range []struct{ path, text, want string }{
		{"f.yml", "version: '3'\nservices:\n  web: {image: a}\nvolumes: {}\n", "f.yml: this is a Compose file"},
		{"f.yml", "release: ./migrate\nweb: gunicorn app:app\n", "f.yml: this is a Procfile"},
		{"Procfile.dev", "worker: echo a: b\n", "Procfile.dev: this is a Procfile"},
		{"Procfile", "functions: {}\nservices: {}\n", "Procfile:2: services: unknown key"},
	} {
		_, err := Parse([]byte(c.text), c.path, options(false))
		if got := fmt.Sprint(err); !strings.HasPrefix(got, c.want) || strings.Contains(got, "\n") {
			t.Errorf("%q: got %q, want only %q", c.text, got, c.want)
		}
	}
}
