package e2e

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// An auditEntry is a line of the API server's audit log.
type auditEntry struct {
	Verb, UserAgent, RequestURI string
	User                        struct{ Username string }
	ObjectRef                   struct{ Resource, Subresource, Namespace, Name, APIGroup string }
	ResponseStatus              struct{ Code int }
	RequestObject               *object
	ResponseObject              *object
	RequestReceivedTimestamp    time.Time
	StageTimestamp              time.Time // when the response was sent
}

// An object is what the tests read of a request's or response's body. It is
// empty for a JSON patch, which is an array of operations.
type object struct {
	Metadata struct{ ResourceVersion string }
	Spec     struct{ Replicas *int }
}

func (o *object) UnmarshalJSON(text []byte) error {
	if text[0] == '[' {
		return nil
	}
	type plain object
	return json.Unmarshal(text, (*plain)(o))
}

func (c auditEntry) String() string {
	return fmt.Sprintf("%s %s %s/%s %s/%s %d by %s", c.RequestReceivedTimestamp.Format("15:04:05.000"), c.Verb, c.ObjectRef.Resource,
		c.ObjectRef.Subresource, c.ObjectRef.Namespace, c.ObjectRef.Name, c.ResponseStatus.Code, c.UserAgent)
}

// byWeir reports whether an instance of weir sent the request.
func (c auditEntry) byWeir() bool { return strings.HasPrefix(c.UserAgent, "weir/") }

// reads reports whether the request reads objects; a watch is a read, too.
func (c auditEntry) reads() bool { return c.Verb == "get" || c.Verb == "list" || c.Verb == "watch" }

// auditPosition is the current end of the audit log.
func (c *cluster) auditPosition(t *testing.T) int64 {
	t.Helper()
	info, err := os.Stat(filepath.Join(c.dir, "audit.log"))
	if err != nil {
		t.Fatal(err)
	}
	return info.Size()
}

// audit returns the requests since a position. The API server logs a request
// before it responds, so that every response a test has seen is in the log.
func (c *cluster) audit(t *testing.T, since int64) []auditEntry {
	t.Helper()
	f, err := os.Open(filepath.Join(c.dir, "audit.log"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.Seek(since, io.SeekStart); err != nil {
		t.Fatal(err)
	}
	var calls []auditEntry
	for in := bufio.NewReader(f); ; {
		line, err := in.ReadBytes('\n')
		if err == io.EOF { // an incomplete line is read by the next call
			return calls
		}
		if err != nil {
			t.Fatal(err)
		}
		var one auditEntry
		if err := json.Unmarshal(line, &one); err != nil {
			t.Fatalf("audit line %q: %v", line, err)
		}
		calls = append(calls, one)
	}
}

// A write is a request to change a workload's replicas, accepted or rejected.
type write struct {
	auditEntry
	Old, New int  // Old is the number of replicas after the previous write
	Done     bool // accepted
}

func (w write) String() string { return fmt.Sprintf("%d → %d: %v", w.Old, w.New, w.auditEntry) }

// replicaWrites are the changes of the function's replicas since a position, in
// the order in which the API server accepted them. replicas is their number at
// that position.
func (f *function) replicaWrites(t *testing.T, since int64, replicas int) []write {
	t.Helper()
	var all []write
	for _, c := range f.r.c.audit(t, since) {
		ref := c.ObjectRef
		if ref.Namespace != f.r.namespace || ref.Name != f.name || ref.Resource != "deployments" && ref.Resource != "statefulsets" {
			continue
		}
		if c.Verb != "update" && c.Verb != "patch" || ref.Subresource == "status" {
			continue
		}
		w := write{auditEntry: c, Old: replicas, New: replicas, Done: c.ResponseStatus.Code < 300}
		if !w.Done {
			if c.RequestObject != nil && c.RequestObject.Spec.Replicas != nil {
				w.New = *c.RequestObject.Spec.Replicas
			}
		} else if c.ResponseObject != nil && ref.Subresource == "scale" || c.ResponseObject != nil && c.ResponseObject.Spec.Replicas != nil {
			w.New = 0 // a Scale omits 0
			if n := c.ResponseObject.Spec.Replicas; n != nil {
				w.New = *n
			}
			replicas = w.New
		}
		if w.New != w.Old || ref.Subresource == "scale" {
			all = append(all, w)
		}
	}
	return all
}
