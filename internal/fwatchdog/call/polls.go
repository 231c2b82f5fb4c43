package call

import (
	"net/http"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/fwatchdog/admission"
)

// An open tab keeps a long poll or a slow stream open, which only the server can end. No header tells them from a script's
// slow request, so every light request may be one, unless its response is a download.

// bulkBytes is how much a response of unknown length must send within the time of PollCounter.Count to be a download.
const bulkBytes = 16 << 10

// PollCounter counts the light requests that may be polls. Those that a StreamCounter or the proxy counts are left out.
type PollCounter struct {
	running, writing   atomic.Int64
	pages              atomic.Int64 // how many of running have Call.awaitsPage
	lastBulk, lastPage atomic.Int64 // since progressEpoch
}

// Count returns 0 while one of them waits for its client, or has sent bulkBytes within that time.
func (p *PollCounter) Count(within time.Duration) int {
	if p.writing.Load() > 0 || time.Since(progressEpoch)-time.Duration(p.lastBulk.Load()) < within {
		return 0
	}
	return int(p.running.Load())
}

// AnyAwaitsPage reports whether a navigation waits for its body, or did so within a time, so that the rest may still arrive.
func (p *PollCounter) AnyAwaitsPage(within time.Duration) bool {
	return p.pages.Load() > 0 || time.Since(progressEpoch)-time.Duration(p.lastPage.Load()) < within
}

func (c *Call) beginPoll() {
	if c.chain.Polls != nil && c.Ticket.Class == admission.ClassLight {
		c.mayPoll, c.awaitsPage = true, isNavigation(c.Request.Header)
		if c.awaitsPage {
			c.chain.Polls.pages.Add(1)
		}
		c.chain.Polls.running.Add(1)
	}
}

// endPageWait is called as soon as the body begins, because a tab may show an endless log.
func (c *Call) endPageWait() {
	if c.awaitsPage {
		c.awaitsPage = false
		c.chain.Polls.lastPage.Store(int64(time.Since(progressEpoch)))
		c.chain.Polls.pages.Add(-1)
	}
}

// isNavigation reports whether a browser loads a page. Over plain HTTP it sends no Sec-Fetch-Mode, but only navigations ask for HTTPS.
func isNavigation(h http.Header) bool {
	if mode := h["Sec-Fetch-Mode"]; len(mode) > 0 {
		return mode[0] == "navigate"
	}
	return h["Upgrade-Insecure-Requests"] != nil
}

func (c *Call) endPoll() {
	if c.mayPoll {
		c.mayPoll = false
		c.chain.Polls.running.Add(-1)
		c.endPageWait()
	}
}

// MarkDownload is proxy.Proxy.OnDownload.
func MarkDownload(rw http.ResponseWriter) {
	if c, ok := rw.(*Call); ok {
		c.endPoll()
	}
}

// beginWrite and endWrite surround a write of n bytes to a response that has sent some before.
func (p *PollCounter) beginWrite() { p.writing.Add(1) }

func (p *PollCounter) endWrite(sent int64, n int) {
	if sent/bulkBytes != (sent+int64(n))/bulkBytes {
		p.lastBulk.Store(int64(time.Since(progressEpoch)))
	}
	p.writing.Add(-1)
}
