package queue

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// StoreStatus is the response to GET /system/async-store. It reports waiting callbacks, calls of missing functions, and
// the parts of the store that are full.
type StoreStatus struct {
	// Callbacks counts those that are being sent or wait.
	Callbacks int           `json:"callbacks"`
	Notices   []StoreNotice `json:"notices"`
	// These are Config.MaxAge and Config.ResultTTL.
	MaxAgeSeconds float64 `json:"maxAgeSeconds"`
	ResultSeconds float64 `json:"resultSeconds"`
}

// StoreNotice is a reason why calls wait or are rejected.
type StoreNotice struct {
	Kind string `json:"kind"`
	// Function is NAME.NAMESPACE, or empty if the notice is not about one function.
	Function string `json:"function,omitempty"`
	// Text says what follows, and what to do.
	Text string `json:"text"`
}

// The kinds of a StoreNotice.
const (
	NoticeMissingFunction = "missing-function"
	NoticeCallbacks       = "callbacks"
	NoticeFullQueue       = "full-queue"
	NoticeFullDeadLetters = "full-dead-letters"
	NoticeManyRetries     = "many-retries"
	NoticeFullDisk        = "full-disk"
)

// StoreStatus reads the status of the store.
func (q *Queue) StoreStatus(ctx context.Context) (StoreStatus, error) {
	if err := q.knownOutage(); err != nil {
		return StoreStatus{}, err
	}
	u, err := q.cfg.Store.ItemUsage(ctx)
	if err != nil {
		return StoreStatus{}, err
	}
	s := StoreStatus{Callbacks: u.Items[storage.CallbackLane], Notices: []StoreNotice{}, MaxAgeSeconds: q.cfg.MaxAge.Seconds(), ResultSeconds: q.cfg.ResultTTL.Seconds()}
	add := func(kind string, lane storage.Lane, format string, args ...any) {
		n := StoreNotice{Kind: kind, Text: fmt.Sprintf(format, args...)}
		if ref, ok := storage.RefOf(lane); ok {
			n.Function = ref.String()
		}
		s.Notices = append(s.Notices, n)
	}
	if u.DiskFree < int64(q.cfg.Store.MaxItemSize()) {
		add(NoticeFullDisk, "", "the disk of the store is nearly full, so new calls wait or get 503: free more than %d MiB, or enlarge the volume", 1+max(0, -u.DiskFree>>20))
	}
	full := q.itemSpace.FullLanes()
	for _, lane := range slices.Sorted(maps.Keys(u.Items)) {
		ref, isCall := storage.RefOf(lane)
		n, name := u.Items[lane], q.shortName(ref)
		if isCall && q.isMissing(ref) {
			add(NoticeMissingFunction, lane, "%s for the function %s, which does not exist: deploy it, or run weir calls cancel --all %[2]s", countWaiting(n, "call"), name)
		} else if lane == storage.CallbackLane {
			add(NoticeCallbacks, lane, "%s%s", countWaiting(n, "callback"), q.callbacks.describeOldest(ctx)+q.callbacks.describeBusy())
		}
		switch isWithheld := q.queueOf(lane).isWithheld.Load(); {
		case isWithheld && isCall:
			add(NoticeManyRetries, lane, "weir has no memory for more failed calls of %s in the queue, so its other calls wait: see why they fail with weir calls %[1]s, or %s", name, q.cfg.Memory.HardLimitRemedy())
		case isWithheld:
			add(NoticeManyRetries, lane, "weir has no memory for more callbacks that wait for a retry, so new callbacks wait too: repair the receivers, or %s", q.cfg.Memory.HardLimitRemedy())
		}
		switch remedy := remedyFor(u, n, slices.Contains(full, lane)); {
		case remedy == "":
		case isCall:
			add(NoticeFullQueue, lane, "the queue of %s is full, so those who add to it wait or get 503: let %[1]s catch up, or %s", name, remedy)
		default:
			add(NoticeFullQueue, lane, "the queue of callbacks is full, so functions wait for their receivers: repair the receivers, or %s", remedy)
		}
	}
	for _, lane := range q.deadLetterSpace.FullLanes() {
		ref, _ := storage.RefOf(lane)
		remedy := "raise WEIR_ASYNC_MAX_STORE"
		if q.deadLetterSpace.LacksMemory(lane) {
			remedy = q.cfg.Memory.HardLimitRemedy()
		}
		add(NoticeFullDeadLetters, lane, "the dead letters of %s are full, so its failed calls and callbacks stay in the queue: run weir calls retry --all %[1]s or weir calls delete --all %[1]s, or %[2]s", q.shortName(ref), remedy)
	}
	return s, nil
}

// remedyFor returns what gives a full lane more space, or "" if it is not full.
func remedyFor(u storage.Usage, items int, hasUsedShare bool) string {
	switch {
	case u.MaxItems > 0 && items >= u.MaxItems-u.MaxItems/20:
		return "raise WEIR_ASYNC_MAX_CALLS"
	case !hasUsedShare:
		return ""
	case u.DiskFree < u.MaxBytes-u.Bytes:
		return "free some space on the disk"
	}
	return "raise WEIR_ASYNC_MAX_STORE"
}

func (q *Queue) isMissing(ref function.Ref) bool {
	return q.cfg.Fleet.IsSynced() && q.cfg.Fleet.Get(ref) == nil
}

// shortName returns the name of a function as the commands show it.
func (q *Queue) shortName(ref function.Ref) string {
	if ref.Namespace == q.cfg.Callbacks.Namespace {
		return ref.Name
	}
	return ref.String()
}

func countWaiting(n int, noun string) string {
	if n == 1 {
		return "1 " + noun + " waits"
	}
	return fmt.Sprintf("%d %ss wait", n, noun)
}

// describeOldest returns the end of a sentence about the waiting callbacks, or "".
func (c *callbackSender) describeOldest(ctx context.Context) string {
	it, err := c.q.cfg.Store.OldestItem(ctx, storage.CallbackLane, 0)
	if err != nil {
		return ""
	}
	m, err := storage.DecodeItem(it)
	if err != nil {
		return ""
	}
	// The path of a URL can be a secret, as that of a chat's webhook is.
	text := fmt.Sprintf("; the oldest goes from %s to %s", c.q.shortName(m.Function), c.client.ReceiverOf(m.Path).Key)
	if state, err := c.loadStatus(ctx, m.ResultOf, ""); err == nil && state.Attempts > 0 {
		text += fmt.Sprintf(", and its attempt %d has failed: %s", state.Attempts, state.Reason)
	}
	return text
}

// noticeInterval is how often the log gets new notices.
const noticeInterval = 10 * time.Second

// Notices returns the notices of StoreStatus without waiting for the store. They are up to noticeInterval old.
func (q *Queue) Notices() []StoreNotice {
	if notices := q.notices.Load(); notices != nil {
		return *notices
	}
	return nil
}

// logNotices logs each notice when it appears. Callbacks have their own messages.
func (q *Queue) logNotices(ctx context.Context) {
	logged := map[StoreNotice]bool{}
	for wait.Sleep(ctx, noticeInterval) == nil {
		reading, cancel := context.WithTimeout(ctx, pollTimeout)
		status, err := q.StoreStatus(reading)
		cancel()
		if err != nil {
			continue // pollBacklogs logs it
		}
		q.notices.Store(&status.Notices)
		current := map[StoreNotice]bool{}
		for _, n := range status.Notices {
			key := StoreNotice{Kind: n.Kind, Function: n.Function}
			current[key] = true
			if !logged[key] && n.Kind != NoticeCallbacks {
				q.cfg.Log.Warn("asynchronous calls are held up", "reason", n.Text)
			}
		}
		logged = current
	}
}
