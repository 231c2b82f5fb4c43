package client

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"path"
	"time"

	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

const (
	// pageSize is small enough that weir reads or resends a page within its timeout.
	pageSize = 100
	// callIDSearchTimeout is longer than weir searches its queue for an X-Call-Id.
	callIDSearchTimeout = 11 * time.Minute
)

// Calls returns up to limit calls of the function that have not ended, oldest first.
func (f Function) Calls(ctx context.Context, limit int) ([]storage.Call, error) {
	return f.Client.listCalls(ctx, "/system/async-calls", f.Name, limit)
}

// DeadLetters returns up to limit calls that have failed, oldest first. An empty name selects all functions.
func (c *Client) DeadLetters(ctx context.Context, name string, limit int) ([]storage.Call, error) {
	return c.listCalls(ctx, "/system/dead-letters", name, limit)
}

func pagePath(route, name string, after uint64, limit int) string {
	return fmt.Sprintf("%s?function=%s&after=%d&limit=%d", route, url.QueryEscape(name), after, min(limit, pageSize))
}

func (c *Client) listCalls(ctx context.Context, route, name string, limit int) (all []storage.Call, err error) {
	for after := uint64(0); len(all) < limit; {
		var page struct {
			Calls, DeadLetters []storage.Call
			Next               uint64
		}
		if err := c.get(ctx, pagePath(route, name, after, limit-len(all)), &page); err != nil {
			return nil, err
		}
		all = append(append(all, page.Calls...), page.DeadLetters...)
		if page.Next <= after {
			break
		}
		after = page.Next
	}
	return all, nil
}

// Call returns the state of a call, with its result.
func (c *Client) Call(ctx context.Context, id string) (call storage.Call, err error) {
	err = c.get(ctx, "/async-call/"+url.PathEscape(id), &call)
	return call, err
}

// CallRequest returns the beginning of a call's request, or nil if weir does not have it any more, or is too old to show it.
func (c *Client) CallRequest(ctx context.Context, id string) (request *queue.RequestPreview, err error) {
	err = c.get(ctx, "/system/async-calls/"+url.PathEscape(id), &request)
	if HasStatus(err, http.StatusNotFound) {
		return nil, nil
	}
	return request, err
}

// Cancel cancels the call with this ID, or else the calls with this X-Call-Id.
func (c *Client) Cancel(ctx context.Context, id string) error {
	_, err := c.doWithin(ctx, callIDSearchTimeout, http.MethodDelete, "/async-call/"+url.PathEscape(id), nil, nil)
	return err
}

// RetryDeadLetter queues a dead letter again, and returns the ID of the new call.
func (c *Client) RetryDeadLetter(ctx context.Context, id string) (newID string, _ error) {
	header, err := c.do(ctx, http.MethodPost, "/system/dead-letters/"+url.PathEscape(id), nil, nil)
	return path.Base(header.Get("Location")), err
}

// DeleteDeadLetter deletes a dead letter.
func (c *Client) DeleteDeadLetter(ctx context.Context, id string) error {
	_, err := c.do(ctx, http.MethodDelete, "/system/dead-letters/"+url.PathEscape(id), nil, nil)
	return err
}

// RetryDeadLetters queues the dead letters of a function again, or with an empty name those of all functions. It counts
// them first, so that it ends although calls fail again meanwhile. failed has the reasons by ID.
func (c *Client) RetryDeadLetters(ctx context.Context, name string) (resent int, failed map[string]string, err error) {
	const route = "/system/dead-letters"
	var left int
	for after := uint64(0); ; {
		var page struct {
			DeadLetters []struct{}
			Next        uint64
		}
		if err := c.get(ctx, pagePath(route, name, after, pageSize), &page); err != nil {
			return 0, nil, err
		}
		left += len(page.DeadLetters)
		if page.Next <= after {
			break
		}
		after = page.Next
	}
	failed = map[string]string{}
	for after := uint64(0); left > 0; left -= pageSize {
		var page struct {
			Resent int
			Failed map[string]string
			Next   uint64
		}
		if _, err := c.do(ctx, http.MethodPost, pagePath(route, name, after, left), nil, &page); err != nil {
			return resent, failed, err
		}
		maps.Copy(failed, page.Failed)
		resent += page.Resent
		if page.Next <= after {
			break
		}
		after = page.Next
	}
	return resent, failed, nil
}
