package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

const (
	// MaxParallelSubmits is how many calls of Submit reuse their connections at once.
	MaxParallelSubmits   = 32
	HeaderIdempotencyKey = "Idempotency-Key"
	// expectContinueSize is from which size a body waits for weir's consent. If weir rejected it while it is sent, the response
	// could be lost with the connection.
	expectContinueSize = 64 << 10
)

// ErrNoResults means that weir lacks the route of Results.
var ErrNoResults = errors.New("this weir cannot list the results of calls: update it, or let its Ingress publish /system/async-results")

// passwordMayHelp has the errors for a caller who has no key, or is a stranger.
var passwordMayHelp = []string{contract.ErrorNoKey, contract.ErrorPrivate, contract.ErrorCallback}

// Submit queues a POST to a path of a function, and returns the ID of the call. It sends the password only after weir has
// refused the call for lack of one, and never in place of the caller's Authorization. weir removes it from the call.
func (c *Client) Submit(ctx context.Context, function, path string, header http.Header, body []byte) (id string, err error) {
	ctx, cancel := context.WithTimeout(ctx, submitTimeout)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, c.URL+"/async-function/"+function+path, bytes.NewReader(body))
	if err != nil {
		return "", &Error{Status: http.StatusBadRequest, Text: err.Error()}
	}
	r.Header = header.Clone()
	r.Header.Set("Accept-Encoding", "identity") // otherwise Go asks for gzip, and weir would store that
	if len(body) > expectContinueSize {
		r.Header.Set("Expect", "100-continue")
	}
	mayUsePassword := c.Password != "" && header["Authorization"] == nil
	withPassword := mayUsePassword && c.submitNeedsPassword.Load()
	if withPassword {
		r.SetBasicAuth(c.User, c.Password)
	}
	response, err := c.roundTrip(r)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	if mayUsePassword && !withPassword && slices.Contains(passwordMayHelp, response.Header.Get(contract.HeaderError)) {
		c.submitNeedsPassword.Store(true)
		return c.Submit(ctx, function, path, header, body)
	}
	if response.StatusCode == http.StatusUnauthorized && withPassword {
		return "", c.rejectedPasswordError()
	}
	// The request had no password, so this 401 comes from weir/keys, or from a proxy in front of weir.
	if response.StatusCode == http.StatusUnauthorized {
		return "", &Error{Status: response.StatusCode, Code: contract.ErrorNoKey,
			Text: function + ` needs a valid key (status 401): add -H "X-Api-Key: $KEY" with one of its keys`}
	}
	if response.StatusCode/100 != 2 {
		return "", c.errorOf(response)
	}
	_, _ = io.Copy(io.Discard, io.LimitReader(response.Body, maxErrorText))
	_, id, _ = strings.Cut(response.Header.Get("Location"), "/async-call/")
	if _, err := storage.ParseID(id); err != nil { // such as the answer to a health check
		return "", &Error{Status: response.StatusCode, Text: fmt.Sprintf("the response has status %d, but not the ID of a call: check the path and the headers", response.StatusCode)}
	}
	return id, nil
}

// Results returns calls of a function that have ended after a position, and whose X-Call-Id has a prefix.
func (c *Client) Results(ctx context.Context, function, callIDPrefix string, after uint64) (queue.ResultPage, error) {
	return c.results(ctx, fmt.Sprintf("function=%s&callIdPrefix=%s&after=%d", url.QueryEscape(function), url.QueryEscape(callIDPrefix), after))
}

// LastResultPosition returns the position after all calls that have ended so far.
func (c *Client) LastResultPosition(ctx context.Context, function string) (uint64, error) {
	page, err := c.results(ctx, "function="+url.QueryEscape(function))
	return page.Next, err
}

func (c *Client) results(ctx context.Context, query string) (page queue.ResultPage, err error) {
	err = c.get(ctx, "/system/async-results?"+query, &page)
	if HasStatus(err, http.StatusNotFound) {
		err = ErrNoResults
	}
	return page, err
}
