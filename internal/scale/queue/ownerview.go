package queue

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/memory"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// OwnerView is the queue as it looks to a key in weir/owner-keys. Its methods are those of Queue, but behave as if the store had
// only the calls of the functions that list the key. It does not embed the Queue, so that owners get no new method by accident.
type OwnerView struct {
	q     *Queue
	owner string
	// caller has all keys of the request.
	caller function.Caller
}

// ViewOf returns the view of the key with the hash owner.
func (q *Queue) ViewOf(owner string, caller function.Caller) *OwnerView {
	return &OwnerView{q: q, owner: owner, caller: caller}
}

// owned returns a function if it is the owner's, and otherwise nil.
func (v *OwnerView) owned(ref function.Ref) *function.Function {
	if e := v.q.cfg.Fleet.Get(ref); e != nil {
		if fn := e.Function(); fn.Spec.Access.IsOwner(v.owner) {
			return fn
		}
	}
	return nil
}

// hides reports whether a call is somebody else's. So is one that is older than its function, because it was meant for an
// earlier function of that name. On one machine, each start of weir creates all functions anew, so the age tells nothing.
func (v *OwnerView) hides(call storage.Call) bool {
	fn := v.owned(refNamed(call.Function))
	if fn == nil {
		return true
	}
	var created time.Time
	if fn.Kind != function.KindProcess {
		created = fn.Created
	}
	return !call.Accepted.After(created) // an undecodable dead letter has no time
}

// refNamed returns the zero value for an empty name.
func refNamed(name string) function.Ref {
	ref, _ := function.ParseRef(name, "")
	return ref
}

// check returns ErrNotFound unless a call is the owner's.
func (v *OwnerView) check(ctx context.Context, id storage.ID) error {
	rec, err := v.q.findRecord(ctx, id)
	if err == nil && v.hides(rec.Call) {
		return storage.ErrNotFound
	}
	return err
}

// CallbackFunction reads nothing from the store.
func (v *OwnerView) CallbackFunction(url string) (ref function.Ref, own bool) {
	return v.q.CallbackFunction(url)
}

// ReserveRead reads nothing from the store.
func (v *OwnerView) ReserveRead(ctx context.Context, extent Read) (*memory.Reservation, error) {
	return v.q.ReserveRead(ctx, extent)
}

// LastResultPosition is the same for all functions.
func (v *OwnerView) LastResultPosition(ctx context.Context) (uint64, error) {
	return v.q.LastResultPosition(ctx)
}

// LookUpCall also finds the calls of a function that has the key in weir/keys, because its callers poll for their results.
func (v *OwnerView) LookUpCall(ctx context.Context, id storage.ID) (storage.Call, error) {
	call, err := v.q.LookUpCall(ctx, id)
	if err != nil || !v.hides(call) {
		return call, err
	}
	if e := v.q.cfg.Fleet.Get(refNamed(call.Function)); e != nil && slices.Contains(e.Function().Spec.Access.Hashes, v.owner) {
		return call, nil
	}
	return storage.Call{}, storage.ErrNotFound
}

func (v *OwnerView) RequestPreview(ctx context.Context, id storage.ID) (RequestPreview, error) {
	if err := v.check(ctx, id); err != nil {
		return RequestPreview{}, err
	}
	return v.q.RequestPreview(ctx, id)
}

func (v *OwnerView) Cancel(ctx context.Context, id storage.ID) (storage.Call, error) {
	if err := v.check(ctx, id); err != nil {
		return storage.Call{}, err
	}
	return v.q.Cancel(ctx, id)
}

// CancelByCallID returns ErrNotFound if all calls have ended, because the index does not say whose they were.
func (v *OwnerView) CancelByCallID(ctx context.Context, callID string) (storage.Call, error) {
	all, _, err := v.q.callIDs.find(ctx, callID)
	if err != nil {
		return storage.Call{}, err
	}
	var ids []storage.ID
	for _, id := range all {
		if err := v.check(ctx, id); err == nil {
			ids = append(ids, id)
		} else if !errors.Is(err, storage.ErrNotFound) {
			return storage.Call{}, err
		}
	}
	return v.q.cancelFound(ctx, ids, false)
}

func (v *OwnerView) Calls(ctx context.Context, ref function.Ref, after uint64, n int) (CallPage, error) {
	if v.owned(ref) == nil {
		return CallPage{Calls: []storage.Call{}}, nil
	}
	page, err := v.q.Calls(ctx, ref, after, n)
	page.Calls = slices.DeleteFunc(page.Calls, v.hides)
	return page, err
}

func (v *OwnerView) Results(ctx context.Context, ref function.Ref, callIDPrefix string, after uint64) (ResultPage, error) {
	if v.owned(ref) == nil {
		last, err := v.q.LastResultPosition(ctx)
		return ResultPage{Calls: []storage.Call{}, Next: last}, err
	}
	page, err := v.q.Results(ctx, ref, callIDPrefix, after)
	page.Calls = slices.DeleteFunc(page.Calls, v.hides)
	page.Delayed = slices.DeleteFunc(page.Delayed, v.hides)
	return page, err
}

// maxHiddenLetters ends a page that has met so many dead letters of an earlier function with the same name.
const maxHiddenLetters = 1000

// DeadLetters merges the lists of the owner's functions, so that those of others cost nothing and leave no gaps.
func (v *OwnerView) DeadLetters(ctx context.Context, ref function.Ref, after uint64, n int) (DeadLetterPage, error) {
	type head struct {
		ref function.Ref
		DeadLetter
	}
	var heads []head // the next dead letter of each function
	readHead := func(ref function.Ref) error {
		next, err := v.q.DeadLetters(ctx, ref, after, 1)
		for _, letter := range next.DeadLetters {
			heads = append(heads, head{ref, letter})
		}
		return err
	}
	for e := range v.q.cfg.Fleet.OwnedBy(v.owner) {
		if own := e.Function().Ref; own == ref || ref == (function.Ref{}) {
			if err := readHead(own); err != nil {
				return DeadLetterPage{}, err
			}
		}
	}
	page := DeadLetterPage{DeadLetters: []DeadLetter{}}
	var size pageSize
	for hidden := 0; len(heads) > 0; {
		if len(page.DeadLetters) == n || size.isFull() || hidden == maxHiddenLetters {
			page.Next = after
			break
		}
		slices.SortFunc(heads, func(a, b head) int { return cmp.Compare(a.Number, b.Number) })
		oldest := heads[0]
		heads = heads[1:]
		size.read += oldest.BodySize
		if v.hides(oldest.Call) {
			hidden++
		} else {
			size.kept += oldest.listedSize()
			page.DeadLetters = append(page.DeadLetters, oldest.DeadLetter)
		}
		after = oldest.Number
		if err := readHead(oldest.ref); err != nil {
			return DeadLetterPage{}, err
		}
	}
	return page, nil
}

func (v *OwnerView) DeadLetter(ctx context.Context, id storage.ID) (DeadLetter, error) {
	letter, err := v.q.DeadLetter(ctx, id)
	if err == nil && v.hides(letter.Call) {
		return DeadLetter{}, storage.ErrNotFound
	}
	return letter, err
}

// ResendDeadLetter makes the owner the caller of the new call. With the keys of the first caller, which may be weir's password,
// its callbacks would lead into functions that are closed to the owner. A stranger's call stays one, because the stranger has
// chosen its callback.
func (v *OwnerView) ResendDeadLetter(ctx context.Context, id storage.ID) (storage.ID, error) {
	if _, err := v.DeadLetter(ctx, id); err != nil {
		return storage.ID{}, err
	}
	m, err := v.q.deadLetterMessage(ctx, id)
	if err != nil {
		return storage.ID{}, err
	}
	receiver := m.Callback
	if m.Lane() == storage.CallbackLane {
		receiver = m.Path
	}
	if to, own := v.q.CallbackFunction(receiver); own {
		if e := v.q.cfg.Fleet.Find(to, v.q.cfg.Callbacks.Namespace); e != nil && !e.Function().Spec.Access.Admits(v.caller) {
			return storage.ID{}, ErrCallbackNeedsKey
		}
		caller := slices.Clone(v.caller)
		if m.Caller().IsStranger() {
			caller = append(caller, function.CallerIsStranger)
		}
		m.SetCaller(caller)
	}
	return v.q.resend(ctx, id, m)
}

func (v *OwnerView) DeleteDeadLetter(ctx context.Context, id storage.ID) error {
	if _, err := v.DeadLetter(ctx, id); err != nil {
		return err
	}
	return v.q.DeleteDeadLetter(ctx, id)
}

// BacklogSnapshot, like CancelAll and DeleteDeadLetters, includes what an earlier function of the name has left. They show none of it,
// and let the owner clear it away.
func (v *OwnerView) BacklogSnapshot(ctx context.Context, ref function.Ref) (BacklogSnapshot, error) {
	s, err := v.q.BacklogSnapshot(ctx, ref)
	if v.owned(ref) == nil {
		s = BacklogSnapshot{LastCall: s.LastCall, LastDeadLetter: s.LastDeadLetter}
	}
	return s, err
}

func (v *OwnerView) CancelAll(ctx context.Context, ref function.Ref, after, through uint64) (CanceledPage, error) {
	if v.owned(ref) == nil {
		return CanceledPage{}, nil
	}
	return v.q.CancelAll(ctx, ref, after, through)
}

func (v *OwnerView) DeleteDeadLetters(ctx context.Context, ref function.Ref, through uint64) (deleted int, err error) {
	if v.owned(ref) == nil {
		return 0, nil
	}
	return v.q.DeleteDeadLetters(ctx, ref, through)
}

// StoreStatus has only the notices about the owner's functions, and counts no callbacks, which share one lane.
func (v *OwnerView) StoreStatus(ctx context.Context) (StoreStatus, error) {
	all, err := v.q.StoreStatus(ctx)
	notices := slices.DeleteFunc(all.Notices, func(n StoreNotice) bool { return v.owned(refNamed(n.Function)) == nil })
	return StoreStatus{Notices: notices, MaxAgeSeconds: all.MaxAgeSeconds, ResultSeconds: all.ResultSeconds}, err
}
