package client

import (
	"context"
	"fmt"
	"net/http"
	"net/url"

	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// BacklogSnapshot returns what the function has in the store now.
func (f Function) BacklogSnapshot(ctx context.Context) (e queue.BacklogSnapshot, err error) {
	err = f.Client.get(ctx, "/system/async-backlog?function="+url.QueryEscape(f.Name), &e)
	return e, err
}

// CancelAll cancels the calls of a BacklogSnapshot. After an error, total has those of the pages before.
func (f Function) CancelAll(ctx context.Context, e queue.BacklogSnapshot) (total queue.CanceledPage, err error) {
	for after := uint64(0); ; {
		var page queue.CanceledPage
		path := fmt.Sprintf("/system/async-calls?function=%s&after=%d&through=%d", url.QueryEscape(f.Name), after, e.LastCall)
		if _, err := f.Client.do(ctx, http.MethodDelete, path, nil, &page); err != nil {
			return total, err
		}
		total.Canceled, total.Unreadable = total.Canceled+page.Canceled, total.Unreadable+page.Unreadable
		if page.Next <= after {
			return total, nil
		}
		after = page.Next
	}
}

// DeleteDeadLetters deletes the dead letters of a BacklogSnapshot, and returns how many.
func (f Function) DeleteDeadLetters(ctx context.Context, e queue.BacklogSnapshot) (deleted int, _ error) {
	var result struct{ Deleted int }
	path := fmt.Sprintf("/system/dead-letters?function=%s&through=%d", url.QueryEscape(f.Name), e.LastDeadLetter)
	_, err := f.Client.doWithin(ctx, storage.DeleteAllTimeout, http.MethodDelete, path, nil, &result)
	return result.Deleted, err
}

// StoreStatus returns what waits in the store, and what is full.
func (c *Client) StoreStatus(ctx context.Context) (s queue.StoreStatus, err error) {
	err = c.get(ctx, "/system/async-store", &s)
	return s, err
}
