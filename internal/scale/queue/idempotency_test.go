package queue_test

import (
	"bytes"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/queuetest"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// order returns the same request each time, with some changes.
func order(changes ...func(*storage.Message)) *storage.Message {
	m := &storage.Message{Function: fn, Method: "POST", Path: "/order?n=1", Header: http.Header{}, Body: []byte("tea"), Credentials: "ada"}
	for _, change := range changes {
		change(m)
	}
	return m
}

func otherMethod(m *storage.Message)      { m.Method = "PUT" }
func otherQuery(m *storage.Message)       { m.Path = "/order?n=2" }
func otherBody(m *storage.Message)        { m.Body = []byte("coffee") }
func otherCredentials(m *storage.Message) { m.Credentials = "bob" }
func asStage(m *storage.Message)          { m.Header.Set(storage.HeaderDataset, "stage") }
func asDataset(m *storage.Message)        { m.Header.Set(storage.HeaderDataset, "true") }

func asForm(boundary, value string) func(*storage.Message) {
	return func(m *storage.Message) {
		m.Header.Set("Content-Type", "multipart/form-data; boundary="+boundary)
		m.Body = []byte("--" + boundary + "\r\n\r\n" + value + "\r\n--" + boundary + "--\r\n")
	}
}

// asNestedForm has the value as a file in a part of the type multipart/mixed.
func asNestedForm(outer, inner, file, value string) func(*storage.Message) {
	return func(m *storage.Message) {
		m.Header.Set("Content-Type", "multipart/form-data; boundary="+outer)
		m.Body = []byte("--" + outer + "\r\nContent-Type: multipart/mixed; boundary=\"" + inner + "\"\r\n\r\n" +
			"--" + inner + "\r\nContent-Disposition: file; filename=" + file + "\r\n\r\n" + value + "\r\n--" + inner + "--\r\n" +
			"\r\n--" + outer + "--\r\n")
	}
}

// withUnquotedType adds a parameter as DICOM clients write it.
func withUnquotedType(m *storage.Message) {
	m.Header.Set("Content-Type", strings.Replace(m.Header.Get("Content-Type"), ";", "; type=application/dicom;", 1))
}

// withCopiedBoundary adds a boundary that the body does not use, as in a header that was copied from a browser to curl.
func withCopiedBoundary(m *storage.Message) {
	m.Header.Set("Content-Type", strings.Replace(m.Header.Get("Content-Type"), ";", "; boundary=copied;", 1))
}

func withNestedStart(m *storage.Message) {
	m.Body = bytes.Replace(m.Body, []byte("multipart/mixed;"), []byte("multipart/mixed; start=a;"), 1)
}

func withoutEnd(m *storage.Message) { m.Body = m.Body[:len(m.Body)-len("--\r\n")] }

func TestKeyStandsForOneRequest(t *testing.T) {
	for name, c := range map[string]struct {
		first, second *storage.Message
		isRepeat      bool
	}{
		"same request":             {order(), order(), true},
		"other call ID":            {order(), order(func(m *storage.Message) { m.CallID = "second" }), true},
		"other method":             {order(), order(otherMethod), false},
		"other query":              {order(), order(otherQuery), false},
		"other body":               {order(), order(otherBody), false},
		"other credentials":        {order(), order(otherCredentials), false},
		"form with a new boundary": {order(asForm("abc", "tea")), order(asForm("vwxyz", "tea")), true},
		"other form":               {order(asForm("abc", "tea")), order(asForm("abc", "coffee")), false},
		"unquoted type":            {order(asForm("abc", "tea"), withUnquotedType), order(asForm("xyz", "tea"), withUnquotedType), true},
		"other with unquoted type": {order(asForm("abc", "tea"), withUnquotedType), order(asForm("abc", "milk"), withUnquotedType), false},
		"unquoted boundary":        {order(asForm("==a/b==", "tea")), order(asForm("==x/y==", "tea")), true},
		"second boundary":          {order(asForm("abc", "tea"), withCopiedBoundary), order(asForm("xyz", "tea"), withCopiedBoundary), true},
		"nested form":              {order(asNestedForm("ab", "cd", "a", "tea")), order(asNestedForm("uvw", "xyz", "a", "tea")), true},
		"other nested value":       {order(asNestedForm("ab", "cd", "a", "tea")), order(asNestedForm("ab", "cd", "a", "coffee")), false},
		"other nested file name":   {order(asNestedForm("ab", "cd", "a", "tea")), order(asNestedForm("ab", "cd", "b", "tea")), false},
		"other nested parameter":   {order(asNestedForm("ab", "cd", "a", "tea")), order(asNestedForm("ab", "cd", "a", "tea"), withNestedStart), false},
		"same broken form":         {order(asForm("abc", "tea"), withoutEnd), order(asForm("xyz", "tea"), withoutEnd), true},
		"other broken form":        {order(asForm("abc", "tea"), withoutEnd), order(asForm("abc", "coffee"), withoutEnd), false},
		"stage with another body":  {order(asStage), order(asStage, otherBody), true},
		"stage of another user":    {order(asStage), order(asStage, otherCredentials), false},
		"poses as a stage":         {order(), order(asStage, otherBody), false},
		"resumed dataset":          {order(asDataset), order(asDataset, otherCredentials), true},
		"poses as a dataset":       {order(), order(asDataset, otherCredentials), false},
	} {
		t.Run(name, func(t *testing.T) {
			runTest(t, queuetest.Config{}, func(env *testEnv) {
				weir := env.start(0, nil)
				first, _, err := weir.Submit(ctx, c.first, "key")
				if err != nil {
					env.t.Fatal(err)
				}
				id, duplicate, err := weir.Submit(ctx, c.second, "key")
				if c.isRepeat && (id != first || !duplicate || err != nil) {
					env.t.Errorf("got %s, duplicate %v, %v, want a duplicate of %s", id, duplicate, err, first)
				}
				if !c.isRepeat && (id != storage.ID{} || !errors.Is(err, queue.ErrKeyReused)) {
					env.t.Errorf("got %s, %v, want ErrKeyReused", id, err)
				}
				if n := env.memory.Items(); n != 1 {
					env.t.Errorf("got %d items, want 1", n)
				}
			})
		})
	}
}

// The key has no record while the first request is under way, and after that request has failed.
func TestKeyWithoutItsRecordStandsForOneRequest(t *testing.T) {
	for name, hasEnded := range map[string]bool{"queued": false, "ended": true} {
		t.Run(name, func(t *testing.T) {
			runTest(t, queuetest.Config{}, func(env *testEnv) {
				weir := env.start(0, nil)
				env.failStore("Save", "", 1)
				if _, _, err := weir.Submit(ctx, order(), "key"); !errors.Is(err, storage.ErrUnavailable) {
					env.t.Fatalf("got %v, want ErrUnavailable", err)
				}
				if hasEnded {
					env.putFunction(fn, 1, nil)
					env.waitUntilEmpty(time.Minute)
				}
				if _, _, err := weir.Submit(ctx, order(otherCredentials), "key"); !errors.Is(err, queue.ErrKeyReused) {
					env.t.Errorf("another user: got %v, want ErrKeyReused", err)
				}
				if _, duplicate, err := weir.Submit(ctx, order(), "key"); !duplicate || err != nil {
					env.t.Errorf("the first user: duplicate %v, %v, want a duplicate", duplicate, err)
				}
			})
		})
	}
}

func TestKeyOutlastsItsResult(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.putFunction(fn, 1, nil)
		weir := env.start(0, func(c *queue.Config) { c.ResultTTL = time.Second })
		id, _, err := weir.Submit(ctx, order(), "key")
		if err != nil {
			env.t.Fatal(err)
		}
		env.waitFor("the result has expired", time.Minute, func() bool {
			_, err := weir.LookUpCall(ctx, id)
			return errors.Is(err, storage.ErrNotFound)
		})
		if _, _, err := weir.Submit(ctx, order(otherBody), "key"); !errors.Is(err, queue.ErrKeyReused) {
			env.t.Errorf("got %v, want ErrKeyReused", err)
		}
	})
}
