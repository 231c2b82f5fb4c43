package storage

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

// Errors of a Store, which the queue also returns. They are wrapped with details.
var (
	// ErrNotFound: there is no such call, or it is not stored any more.
	ErrNotFound = errors.New("no such call")
	// ErrFull: a limit of the store is reached. There may be space later.
	ErrFull = errors.New("the queue is full")
	// ErrUnavailable: the store does not respond or cannot write. It may have stored what it was
	// given.
	ErrUnavailable = errors.New("the queue's store does not respond")
	// ErrNotOpen: the store was not opened yet, so it has stored nothing.
	ErrNotOpen = errors.New("the queue's store is not open yet")
	// ErrTooLarge: the store never accepts a message of this size.
	ErrTooLarge = errors.New("the message is too large for the queue's store")
	// ErrEnded: the call has ended already.
	ErrEnded = errors.New("the call has ended")
)

// Store stores calls durably. Several goroutines and several instances of weir can use it at once.
// Its methods return when their context ends, and their errors wrap those above.
type Store interface {
	ItemStore
	RecordStore
	DeadLetterStore

	// LastSequences returns the highest numbers that an item and a dead letter have got so far, in any lane.
	LastSequences(ctx context.Context) (item, letter uint64, err error)

	// Notify sends a notification to all instances with this store, including this one. It may be
	// lost.
	Notify(message []byte) error
	// Notifications returns the channel of received notifications, which is always the same.
	Notifications() <-chan []byte

	// Secret returns random bytes that are the same for all instances and never change.
	Secret(ctx context.Context) ([32]byte, error)
	// MaxItemSize returns the maximum size of an item, a record or a dead letter, in bytes.
	MaxItemSize() int
	// LeaseDuration returns how long a delivered item may go without Extend.
	LeaseDuration() time.Duration
}

// ItemStore has the queued calls and callbacks.
type ItemStore interface {
	// Put appends data to a lane, and returns its sequence number when it is durable. Sequence
	// numbers rise and are unique in the store. A second Put with the same lane and key within the
	// store's window stores nothing, and returns the number of the first one and true.
	Put(ctx context.Context, lane Lane, data []byte, key string) (seq uint64, duplicate bool, err error)
	// CanPutOnce reports whether PutOnce may be called.
	CanPutOnce() bool
	// PutOnce is like Put for an encoded call with a key. It is a duplicate if a call with its nonce has a record, or was
	// stored within the store's window and is still queued. The key thus needs no record of its own, which saves memory.
	PutOnce(ctx context.Context, lane Lane, call []byte, nonce Nonce, ahead Ahead) (seq uint64, duplicate bool, err error)
	// Get returns the item with a sequence number, unless it was acknowledged or removed.
	Get(ctx context.Context, seq uint64) (Item, error)
	// Remove removes an item. If it was delivered already, it is not delivered again.
	Remove(ctx context.Context, seq uint64) error
	// RemoveOldest removes the items of a lane with numbers from first to last at once. It does nothing, and returns
	// false, if the lane has older items, or if the store can only Remove each of them.
	RemoveOldest(ctx context.Context, lane Lane, first, last uint64) (removed bool, err error)
	// OldestItem returns the oldest item of a lane, or of all lanes if lane is empty, with a sequence number
	// above after. It may have been delivered.
	OldestItem(ctx context.Context, lane Lane, after uint64) (Item, error)
	// FetchWithin delivers up to n items of a lane, oldest first. They have at most maxBytes together, unless there is
	// only one. It waits at most wait for the first one. Fewer items, or none, are not an error. Each item is delivered to
	// one instance. An item whose lease ends without Ack, Retry or Extend is delivered again.
	FetchWithin(ctx context.Context, lane Lane, n, maxBytes int, wait time.Duration) ([]Delivery, error)
	// AckAll is like Ack for each of one or more deliveries, but cheaper. It need not repeat a failed request. After
	// an error, some of the items may be removed.
	AckAll(ctx context.Context, deliveries []Delivery) error
	// RedeliverNow ends the delay of items early. Their delays must not have expired yet. The request may be lost.
	RedeliverNow(lane Lane, receipts []Receipt) error
	// Backlogs returns the number of items of all lanes that are not empty.
	Backlogs(ctx context.Context) (map[Lane]Backlog, error)
	// ItemUsage returns what the items occupy.
	ItemUsage(ctx context.Context) (Usage, error)
}

// RecordStore has the states and results of calls.
type RecordStore interface {
	// Save stores the record of a call and replaces an earlier one. It is deleted after keep, or
	// never if keep is 0. If the records need too much space, the store may delete old ones.
	// A call that loses its record while it waits for a retry gets all its attempts again.
	Save(ctx context.Context, id ID, record []byte, keep time.Duration) error
	// SaveAll is like Save for each record, but cheaper. It need not repeat a failed request. After an error, some of
	// the records may be saved.
	SaveAll(ctx context.Context, records []EncodedRecord, keep time.Duration) error
	// SaveUnlessEnded is like Save, but returns ErrEnded instead of replacing a record for which ended is
	// true. The check and the write are atomic.
	SaveUnlessEnded(ctx context.Context, id ID, record []byte, keep time.Duration, ended func(stored []byte) bool) error
	// Load returns the record of a call.
	Load(ctx context.Context, id ID) ([]byte, error)
	// FindByNonce returns the ID of a call that has a record, by its nonce.
	FindByNonce(ctx context.Context, nonce Nonce) (ID, error)
	// OldestRecord returns the oldest record with a number above after. Each Save gives its record a
	// higher number than all before.
	OldestRecord(ctx context.Context, after uint64) (number uint64, record EncodedRecord, err error)
	// MaxRecordSize returns an upper bound on the size of the records with numbers above after. If the store knows no
	// better one, that is MaxItemSize.
	MaxRecordSize(after uint64) int
	// LastRecordSequence returns the number of the last Save, or 0.
	LastRecordSequence(ctx context.Context) (uint64, error)
}

// DeadLetterStore has the calls that have failed.
type DeadLetterStore interface {
	// AddDeadLetter stores a dead letter until it is deleted. A second one of the same call is
	// ignored.
	AddDeadLetter(ctx context.Context, lane Lane, id ID, letter []byte) error
	// OldestDeadLetter returns the oldest dead letter of a lane, or of all lanes if lane is empty, with a number
	// above after.
	OldestDeadLetter(ctx context.Context, lane Lane, after uint64) (StoredDeadLetter, error)
	// LoadDeadLetter returns the dead letter of a call.
	LoadDeadLetter(ctx context.Context, id ID) (StoredDeadLetter, error)
	// DeleteDeadLetter deletes a dead letter.
	DeleteDeadLetter(ctx context.Context, id ID) error
	// DeleteDeadLetters deletes the dead letters of a lane with numbers up to through, and returns how many.
	DeleteDeadLetters(ctx context.Context, lane Lane, through uint64) (int, error)
	// CountDeadLetters returns the number of dead letters of all lanes that have any. It is cheap unless some were
	// deleted since the last call. If there are very many, it may then return older numbers for some seconds.
	CountDeadLetters(ctx context.Context) (map[Lane]int, error)
	// DeadLetterUsage returns what the dead letters occupy.
	DeadLetterUsage(ctx context.Context) (Usage, error)
}

// DeleteAllTimeout limits Store.DeleteDeadLetters. The store deletes them in one step, which takes many seconds for a million.
const DeleteAllTimeout = 5 * time.Minute

// Lane is a queue within a Store: that of a function's calls, or that of callbacks.
type Lane string

// CallbackLane is the lane of requests to callback URLs.
const CallbackLane Lane = "callback"

const callLanePrefix = "call."

// LaneOf returns the lane of a function: "call.NAMESPACE.NAME".
func LaneOf(ref function.Ref) Lane { return Lane(callLanePrefix + ref.Namespace + "." + ref.Name) }

// RefOf returns the function of a lane.
func RefOf(lane Lane) (ref function.Ref, ok bool) {
	if rest, isCall := strings.CutPrefix(string(lane), callLanePrefix); isCall {
		ref.Namespace, ref.Name, _ = strings.Cut(rest, ".")
	}
	return ref, ref.Namespace != "" && ref.Name != "" && !strings.Contains(ref.Name, ".")
}

// Item is stored data with its lane and sequence number.
type Item struct {
	Lane   Lane
	Seq    uint64
	Data   []byte
	Stored time.Time
	// Format is that of the weir that has stored the item, or 0 if it is not known.
	Format int
}

// Ahead is an upper bound on the items and bytes that precede a new call in its lane.
type Ahead struct{ Items, Bytes int64 }

// Delivery is an item that this instance is to process.
type Delivery interface {
	Item() Item
	// DeliveryCount returns how often the item was delivered, including this time. A store that may have forgotten a
	// delivery counts one. WasLeased reports whether it knows of an earlier one.
	DeliveryCount() int
	WasLeased() bool
	// Ack removes the item. It returns when the store has done so.
	Ack(ctx context.Context) error
	// Retry delivers the item again after delay.
	Retry(ctx context.Context, delay time.Duration) error
	// Extend renews the lease.
	Extend() error
	// Receipt is for Store.RedeliverNow, after Retry.
	Receipt() Receipt
}

// Receipt identifies a delivery without keeping the item's data in memory. Only the Store knows what Number means.
type Receipt struct{ Seq, Number uint64 }

// EncodedRecord is the encoded record of a call.
type EncodedRecord struct {
	ID   ID
	Data []byte
}

// Backlog counts the items in a lane. Delivered counts those among them that are being processed, or are delayed by
// Delivery.Retry. Withheld counts those that get no first delivery, because the store has no memory for more Delivered ones.
type Backlog struct{ Items, Delivered, Withheld int }

// StoredDeadLetter is a dead letter as it is stored. Seq is its number among the dead letters.
type StoredDeadLetter struct {
	Lane Lane
	ID   ID
	Seq  uint64
	Data []byte
}

// ConsumerKeeper is a Store that needs a limited resource for each lane that has been fetched from.
type ConsumerKeeper interface {
	// SetUnservedLanes names the lanes whose items no instance will run for now. The store may give their resources to
	// others. It keeps their items.
	SetUnservedLanes([]Lane)
}
