package local

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// orderedScript records its life under the name $ID. After SIGTERM, app1 ends only when the file "saved" exists.
const orderedScript = `trap 'echo term-$ID >>events; until [ $ID != app1 -o -e saved ]; do sleep 0.02; done; echo end-$ID >>events; exit' TERM
echo start-$ID >>events
$HELLO & wait
`

//test:slow
func TestDependencyOutlastsStoppingDependents(t *testing.T) {
	t.Parallel()
	// The id is the function's name, and a digit for its version.
	entry := func(id, dependency string, maximum int) string {
		if dependency != "" {
			dependency = ", weir/depends-on: " + dependency
		}
		return fmt.Sprintf("  %s: {fprocess: sh run.sh, environment: {mode: http, kill_grace: 5m, ID: %s, HELLO: %q}, annotations: {weir/max: '%d'%s}}\n",
			id[:len(id)-1], id, hello(t), maximum, dependency)
	}
	db1, db2, app1, app2 := entry("db1", "", 1), entry("db2", "", 1), entry("app1", "db", 1), entry("app2", "db", 1)
	middle := entry("middle1", "db", 1)
	for name, c := range map[string]struct {
		stacks   []string // with one, the functions are scaled to zero
		then     string   // an event that follows the end of db1
		shutdown bool
	}{
		"scaled to zero":       {stacks: []string{db1 + app1}},
		"both changed":         {stacks: []string{db1 + app1, db2 + app2}, then: "start-app2"},
		"a slot for a new app": {stacks: []string{db1 + entry("app1", "db", 2), db2 + entry("app2", "db", 2)}, then: "start-app2"},
		"two reloads":          {stacks: []string{db1 + app1, db1 + app2, db2 + app2, entry("db3", "", 1) + app2}, then: "start-db3"},
		"both removed":         {stacks: []string{db1 + app1, "  {}\n"}},
		"app removed":          {stacks: []string{db1 + app1, db2}, then: "start-db2"},
		"database removed":     {stacks: []string{db1 + app1, entry("app2", "", 2)}},
		"dependency added":     {stacks: []string{db1 + entry("app1", "", 1), db1 + app1, db2 + app2}},
		"reversed":             {stacks: []string{db1 + app1, entry("db2", "app", 1) + entry("app2", "", 1)}, then: "start-db2"},
		"reversed, shutdown":   {stacks: []string{db1 + app1, entry("db1", "app", 1) + entry("app2", "", 1)}, shutdown: true},
		"cycle":                {stacks: []string{entry("db1", "app", 1) + app1, entry("db2", "app", 1) + app2}, then: "start-app2"},
		"chain":                {stacks: []string{db1 + middle + entry("app1", "middle", 1), db2 + middle + entry("app2", "middle", 1)}},
		"shutdown":             {stacks: []string{db1 + app1, db2 + app2}, shutdown: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newFixture(t, "functions:\n"+c.stacks[0])
			write := func(name, text string) {
				if err := os.WriteFile(filepath.Join(filepath.Dir(s.stack), name), []byte(text), 0o600); err != nil {
					t.Error(err)
				}
			}
			position := func(event string) (i int) {
				eventually(t, event, func() string {
					text, _ := os.ReadFile(filepath.Join(filepath.Dir(s.stack), "events"))
					if i = slices.Index(strings.Fields(string(text)), event); i < 0 {
						return "events: " + string(text)
					}
					return ""
				})
				return i
			}
			write("run.sh", orderedScript)
			s.open()
			defer write("saved", "")
			var db string
			for _, name := range []string{"app", "db"} {
				s.scale(name, 1)
				db = s.waitReplicas(name, 1)[0].Addr
				s.get(db, "/")
			}
			for _, stack := range c.stacks[1:] {
				s.write("functions:\n" + stack)
				if err := s.Reload(); err != nil {
					t.Fatal(err)
				}
			}
			if len(c.stacks) == 1 {
				s.scale("app", 0)
				s.scale("db", 0)
			}
			position("term-app1")
			if e := s.fleet.Get(ref("db")); e != nil {
				for _, pod := range e.Function().Pods {
					if pod.Addr == db && !pod.Ready {
						t.Fatal("the app cannot reach its database through the gateway")
					}
				}
			}
			s.get(db, "/")
			if c.shutdown {
				go func() { <-s.done; write("saved", "") }()
				s.stop()
			}
			write("saved", "")
			if position("term-db1") < position("end-app1") {
				t.Error("the database got its signal before the app had ended")
			}
			if c.then != "" && position(c.then) < position("end-db1") {
				t.Errorf("%s came before the end of the old database", c.then)
			}
		})
	}
}
