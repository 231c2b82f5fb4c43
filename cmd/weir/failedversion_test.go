package main_test

import (
	"net/http"
	"strings"
	"syscall"
	"testing"
)

// waitStatus waits until weir status NAME has all texts. The first must also be in the table.
func (p *program) waitStatus(c terminal, name string, texts ...string) {
	p.t.Helper()
	var details string
	p.Until("the status of "+name+" has "+strings.Join(texts, " and "), func() bool {
		if !strings.Contains(p.get("/system/function/"+name).text, texts[0]) { // cheaper than a process
			return false
		}
		details = c.run("status "+name, 0)
		for _, text := range texts {
			if !strings.Contains(details, text) {
				return false
			}
		}
		return true
	})
	table := c.run("status", 0)
	if !strings.Contains(table, texts[0]) {
		p.t.Errorf("want %q in the table", texts[0])
	}
	p.t.Logf("\n%s\n%s", table, details)
}

func (p *program) showsFailedVersion(name string) bool {
	return strings.Contains(p.get("/system/function/"+name).text, "the new version does not")
}

//test:slow
func TestUpShowsFailedVersion(t *testing.T) {
	t.Parallel()
	p := startUp(t)
	c := newTerminal(t, p.Dir)
	p.waitResponse("/function/greet", "", "hello one")
	p.waitResponse("/function/shout", "a", "A")

	p.Write("greet/handler.py", "def handle(:\n")
	p.waitStatus(c, "greet", "the new version does not start (its process exits); the old one serves", "  SyntaxError: invalid syntax")
	p.get("/function/greet").check(t, http.StatusOK, "hello one")
	p.Write("shout/package.json", "{")
	p.waitStatus(c, "shout", "the new version does not build (package.json: unexpected end of JSON input); the old one serves")

	p.Write("greet/handler.py", "def handle(event, context):\n    return 'repaired'\n")
	p.Until("greet is repaired", func() bool { return !p.showsFailedVersion("greet") })
	if !p.showsFailedVersion("shout") {
		t.Error("the build of another function has hidden the failure")
	}
	p.Write("shout/package.json", "{}")
	p.Until("shout is repaired", func() bool { return !p.showsFailedVersion("shout") })

	p.Write("stack.yml", "functions: [\n")
	isRejected := func() bool { return strings.Contains(p.get("/system/info").text, "stack.yml:") }
	p.Until("the stack file is rejected", isRejected)
	p.Signal(syscall.SIGHUP)
	p.WaitLog("stack not reloaded")
	p.Write("stack.yml", "functions: {shout: {fprocess: cat}}\n")
	p.Until("the stack file is repaired", func() bool { return !isRejected() })
}

//test:slow
func TestOnlyAVersionThatNeverStartedHasFailed(t *testing.T) {
	t.Parallel()
	stack := func(version, limit string) string {
		return "functions:\n  f:\n    fprocess: sh f.sh " + version + "\n    environment: {mode: http}\n    annotations: {weir/zero: true, weir/max: " + limit + "}\n"
	}
	p := newLocal(t, stack("good", "2"), "PATH="+languagePath(t))
	p.Write("f.sh", `echo "loading $1"
until [ -s $1 ]; do sleep 0.1; done
grep -q works $1 || exit 3
mkdir -p $1.d; printf $1 > $1.d/version
python3 -m http.server -b 127.0.0.1 -d $1.d $PORT &
while grep -q works $1; do sleep 0.1; done
exit 4
`)
	p.Write("good", "works")
	p.Launch().Ready()
	c := newTerminal(t, p.Dir)
	deploy := func(version, limit string) {
		p.Write("stack.yaml", stack(version, limit))
		p.Signal(syscall.SIGHUP)
	}
	p.get("/function/f/version").check(t, http.StatusOK, "good")

	deploy("next", "2")
	p.WaitLog("loading next")
	if p.showsFailedVersion("f") {
		t.Error("a slow start counts as a failure")
	}
	p.Write("next", "exits")
	p.waitStatus(c, "f", "does not start (its process exits); the old one serves")
	deploy("good", "2")
	p.Until("the rollback shows", func() bool { return !p.showsFailedVersion("f") })

	deploy("next", "1")
	p.waitStatus(c, "f", "does not start (its process exits); the last working one serves")
	p.Write("next", "works")
	p.Signal(syscall.SIGHUP)
	p.Until("it starts", func() bool { return p.get("/function/f/version").text == "next" })
	p.Write("next", "exits")
	p.Until("it has crashed", func() bool { return strings.Contains(p.get("/system/function/f").text, "BackOff") })
	if p.showsFailedVersion("f") {
		t.Error("the crash of a version that has served counts as a failed version")
	}
}
