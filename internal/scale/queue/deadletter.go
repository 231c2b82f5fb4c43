package queue

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/queue/callback"
	"github.com/weir-run/weir/internal/scale/queue/space"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// DeadLetter is a call or a callback that has failed, as /system/dead-letters returns it. If its message could
// not be read, only ID, Function, State, Reason and Body are set, and Body is the stored data.
type DeadLetter struct {
	storage.Call
	// Number is its position among the dead letters, which are listed in this order.
	Number uint64 `json:"number"`
	Method string `json:"method,omitempty"`
	Path   string `json:"path,omitempty"`
	Host   string `json:"host,omitempty"`
	// CallbackOf is the ID of the call if this is its callback. Path is then the URL of the receiver, without its query.
	CallbackOf string `json:"callbackOf,omitempty"`
	// CallbackURL has no query.
	CallbackURL string      `json:"callbackUrl,omitempty"`
	Header      http.Header `json:"header,omitempty"`
	// Body is base64 in JSON. Lists contain neither Body nor Header, but BodySize.
	Body     []byte `json:"body,omitempty"`
	BodySize int    `json:"bodySize"`
}

// ErrUndecodable: a dead letter cannot be sent again, because its content is not a call.
var ErrUndecodable = errors.New("the dead letter cannot be read as a call")

// addDeadLetter stores the call as a dead letter. If it is too large, the body of the response is omitted, or the end of a message
// that cannot be read or of a callback that nearly fills an item. If neither result is true, the Queue has ended.
func (j *job) addDeadLetter(rec *storage.Record) (stored, full bool) {
	message := j.currentDelivery().Item().Data
	kept := *rec
	letter := storage.EncodeDeadLetter(&kept, message)
	if most := j.q.cfg.Store.MaxItemSize(); len(letter) > most {
		if kept.Result != nil {
			kept.Result = &storage.Result{ContentType: kept.Result.ContentType, Size: kept.Result.Size}
			letter = storage.EncodeDeadLetter(&kept, message)
		}
		if len(letter) > most {
			kept.LastStderr = ""
			letter = storage.EncodeDeadLetter(&kept, message)
		}
		if len(letter) > most {
			kept.Reason = withCause(kept.Reason, "too large to be kept whole or sent again")
			room := most - len(storage.EncodeDeadLetter(&kept, nil))
			letter = storage.EncodeDeadLetter(&kept, message[:max(0, room)])
		}
	}
	lane := j.lane
	if j.isCallback() {
		lane = storage.LaneOf(j.m.Function)
	}
	done, ok := j.q.deadLetterSpace.Take(lane, len(letter), space.NewCallShare)
	if !ok {
		return false, true
	}
	stored = j.retryStoreWrite("dead letter", func(ctx context.Context) error {
		err := j.q.cfg.Store.AddDeadLetter(ctx, lane, j.id, letter)
		full = errors.Is(err, storage.ErrFull)
		if full {
			return nil
		}
		return err
	}) && !full
	done(stored)
	if stored {
		j.q.queueOf(lane).deadLetters.hasNew.Store(true) // the count stays the same if a resent one fails again
	}
	return stored, full
}

// ReasonDeadLettersFull is the reason of a parked call.
const ReasonDeadLettersFull = "it has failed and does not run again, but the dead letters are full: retry or delete some"

// A parked call tries again to become a dead letter after minParkingTime, plus parkingTimePerCall for each delayed call
// of its lane.
const (
	minParkingTime     = 10 * time.Second
	parkingTimePerCall = 20 * time.Millisecond
	maxParkingTime     = time.Hour
)

// park delays a failed call in its lane while the dead letters are full, so that it does not block other calls. Its state
// is StateRetrying, because during a rolling update, another instance may remove every call whose state is final.
func (j *job) park(ended *storage.Record) (later time.Time) {
	delay := min(minParkingTime+time.Duration(j.queue.delivered.Load())*parkingTimePerCall, maxParkingTime)
	rec := *ended
	rec.State, rec.Reason, rec.Next, rec.Result, rec.Parked = storage.StateRetrying, ReasonDeadLettersFull, time.Now().Add(delay), nil, &ended.Call
	if ended.Result != nil && len(rec.Encode()) > j.q.cfg.Store.MaxItemSize() {
		ended.Result = ended.Result.RefusedByStore()
	}
	return j.retryLater(&rec, delay)
}

// parkedDecision makes a parked call a dead letter.
func parkedDecision(r *storage.Record) jobDecision {
	ended := *r
	ended.Call, ended.Parked = *r.Parked, nil
	return jobDecision{action: actionDeadLetter, rec: &ended}
}

// DeadLetterPage is one page of GET /system/dead-letters.
type DeadLetterPage struct {
	DeadLetters []DeadLetter `json:"deadLetters"`
	// Next is the parameter after of the next page, 0 on the last one.
	Next uint64 `json:"next,omitempty"`
}

// DeadLetters returns up to n dead letters with numbers above after, oldest first: those of one function, or all if ref is
// zero. They have no Header and no Body. A page of large ones ends early.
func (in *Inspector) DeadLetters(ctx context.Context, ref function.Ref, after uint64, n int) (DeadLetterPage, error) {
	lane := storage.Lane("")
	if ref != (function.Ref{}) {
		lane = storage.LaneOf(ref)
	}
	page := DeadLetterPage{DeadLetters: []DeadLetter{}}
	var size pageSize
	for len(page.DeadLetters) < n && !size.isFull() {
		letter, err := in.store.OldestDeadLetter(ctx, lane, after)
		if errors.Is(err, storage.ErrNotFound) {
			return page, nil
		} else if err != nil {
			return DeadLetterPage{}, err
		}
		d, _ := decodeDeadLetter(&letter)
		d.Header = nil
		d.Body = nil
		if d.Result != nil {
			d.Result.Body = nil
		}
		size.read += len(letter.Data)
		size.kept += d.listedSize()
		page.DeadLetters = append(page.DeadLetters, d)
		after = letter.Seq
	}
	page.Next = after
	return page, nil
}

// listedSize is the size of the texts of variable length in a list.
func (d *DeadLetter) listedSize() int {
	return len(d.Path) + len(d.Host) + len(d.CallbackURL) + len(d.Reason) + len(d.Stderr)
}

// DeadLetter returns a complete dead letter.
func (in *Inspector) DeadLetter(ctx context.Context, id storage.ID) (DeadLetter, error) {
	letter, err := in.store.LoadDeadLetter(ctx, id)
	if err != nil {
		return DeadLetter{}, err
	}
	d, m := decodeDeadLetter(&letter)
	if m != nil {
		hideCredentials(m.Header) // d has the same header
	}
	return d, nil
}

// decodeDeadLetter decodes a stored dead letter. m is nil if its message cannot be read.
func decodeDeadLetter(letter *storage.StoredDeadLetter) (d DeadLetter, m *storage.Message) {
	d.Number = letter.Seq
	rec, data, err := storage.SplitDeadLetter(letter.Data)
	if err != nil {
		ref, _ := storage.RefOf(letter.Lane)
		d.Call = storage.Call{ID: letter.ID.String(), Function: ref.String(), State: storage.StateDead, Reason: withCause(reasonUndecodable, err.Error())}
		d.Body, d.BodySize = letter.Data, len(letter.Data)
		return d, nil
	}
	d.Call = rec.ForOwner()
	d.Callback = nil // its state is outdated; LookUpCall returns the current one
	// Try this even if rec.Undecodable is set, because another version of weir may have failed to read a valid message.
	item := storage.Item{Lane: letter.Lane, Seq: letter.ID.Seq, Data: data}
	if strings.HasPrefix(rec.Reason, reasonCallback) {
		item.Lane = storage.CallbackLane
	}
	m, err = storage.DecodeItem(item)
	if err != nil {
		d.Body, d.BodySize = data, len(data)
		return d, nil
	}
	d.Method, d.Path, d.Host, d.CallbackURL, d.Header = m.Method, shownPath(m), m.Host, callback.WithoutSecrets(m.Callback), m.Header
	d.Body, d.BodySize = m.Body, len(m.Body)
	if m.Lane() == storage.CallbackLane {
		d.CallbackOf = callOf(m).String()
	}
	return d, m
}

// ResendDeadLetter sends a dead letter again as a new call, and deletes the dead letter when the call is
// stored. Repeated within the store's window, it creates only one call. The errors also wrap
// ErrUndecodable, and function.ErrNotFound if the function does not exist. For a callback, it returns the ID of its call, which
// does not run again.
func (q *Queue) ResendDeadLetter(ctx context.Context, id storage.ID) (newCallID storage.ID, resendErr error) {
	m, err := q.deadLetterMessage(ctx, id)
	if err != nil {
		return storage.ID{}, err
	}
	return q.resend(ctx, id, m)
}

func (in *Inspector) deadLetterMessage(ctx context.Context, id storage.ID) (*storage.Message, error) {
	letter, err := in.store.LoadDeadLetter(ctx, id)
	if err != nil {
		return nil, err
	}
	d, m := decodeDeadLetter(&letter)
	if m == nil {
		return nil, fmt.Errorf("%w: %s", ErrUndecodable, d.Reason)
	}
	return m, nil
}

// resend replaces the dead letter id by a call or a callback with its message.
func (q *Queue) resend(ctx context.Context, id storage.ID, m *storage.Message) (call storage.ID, err error) {
	deleteLetter := q.DeleteDeadLetter
	if m.Lane() == storage.CallbackLane {
		deleteLetter = q.cfg.Store.DeleteDeadLetter // the new callback may have failed already, and its dead letter must stay
		call, err = callOf(m), q.callbacks.resend(ctx, id, m)
	} else {
		call, err = q.resendCall(ctx, id, m)
	}
	if err != nil {
		return storage.ID{}, err
	}
	if err := deleteLetter(ctx, id); err != nil && !errors.Is(err, storage.ErrNotFound) {
		q.cfg.Log.Warn("a dead letter was sent again but could not be deleted", "item", id.Seq, "again", call.Seq, "error", err)
	}
	return call, nil
}

func (q *Queue) resendCall(ctx context.Context, id storage.ID, m *storage.Message) (newCallID storage.ID, err error) {
	if !q.queueOf(m.Lane()).canDeliver() {
		return storage.ID{}, fmt.Errorf("%w: %s", function.ErrNotFound, m.Function)
	}
	again := *m
	again.Accepted, again.Resent, again.Keyed = time.Now(), id, false
	if again.CallID == "" {
		again.CallID = storage.ID{Nonce: m.Nonce}.CallID()
	}
	again.Nonce, err = q.deriveNonce(ctx, "resend", id.String())
	if err != nil {
		return storage.ID{}, err
	}
	newCallID, _, err = q.put(ctx, &again, "resend-"+id.String(), space.ResendShare)
	return newCallID, err
}

// DeleteDeadLetter deletes a dead letter. That of a call takes the one of its callback along, which would otherwise report the
// failure after the call has run again.
func (q *Queue) DeleteDeadLetter(ctx context.Context, id storage.ID) error {
	if err := q.cfg.Store.DeleteDeadLetter(ctx, id); err != nil {
		return err
	}
	return q.callbacks.deleteLetterOf(ctx, id)
}
