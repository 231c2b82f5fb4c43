package compat

import (
	"bufio"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

var client = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: programtest.WaitTimeout}

// option changes a request.
type option func(*http.Request)

func withPassword(r *http.Request) { r.SetBasicAuth("admin", programtest.WeirPassword) }

func withHost(host string) option { return func(r *http.Request) { r.Host = host } }

func withHeader(name, value string) option {
	return func(r *http.Request) { r.Header.Set(name, value) }
}

func withBody(text string) option {
	return func(r *http.Request) {
		r.Body, r.ContentLength = io.NopCloser(strings.NewReader(text)), int64(len(text))
	}
}

type response struct {
	status int
	header http.Header
	body   string // of an event stream: the data of its first event
}

func send(t *testing.T, method, url string, options ...option) response {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), method, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, change := range options {
		change(request)
	}
	r, err := client.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	if r.Header.Get("Content-Type") == "text/event-stream" {
		for lines := bufio.NewScanner(r.Body); lines.Scan(); {
			if data, ok := strings.CutPrefix(lines.Text(), "data:"); ok {
				return response{r.StatusCode, r.Header, data}
			}
		}
	}
	body, err := io.ReadAll(r.Body)
	if err != nil {
		t.Fatal(err)
	}
	return response{r.StatusCode, r.Header, string(body)}
}
