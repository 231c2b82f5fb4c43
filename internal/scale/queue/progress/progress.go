// Package progress keeps the latest text that each running attempt of an asynchronous call has reported, such as "frame 1200 of 5000".
//
// A report only replaces a value in the memory of the instance of weir that runs the attempt. Once a second, that instance sends a
// snapshot of its reports to the others. The number of reports thus costs nothing in the store, and a crash loses them.
package progress

import (
	"encoding/binary"
	"maps"
	"strings"
	"sync"
	"time"
	"unicode"
)

const (
	// MaxTextSize is the length at which a text is cut, in bytes.
	MaxTextSize = 200
	// ShareInterval is the time between two snapshots.
	ShareInterval = time.Second
	// snapshotTTL is how long the reports of a silent instance are shown.
	snapshotTTL = 10 * ShareInterval
	// maxSnapshotSize stays below the default max_payload of NATS, and is enough for 2,400 texts of the full size.
	maxSnapshotSize = 512 << 10

	// A snapshot has the number of its instance, and then its reports. Each has a header, which is the Attempt,
	// the age in nanoseconds and the length of the text, and then the text.
	instanceSize = 8
	headerSize   = 8 + 8 + 1
)

// Attempt identifies one attempt of one call among all instances.
type Attempt uint64

// Report is the latest text of an attempt, as GET /async-call/ID returns it.
type Report struct {
	Text       string  `json:"text"`
	AgeSeconds float64 `json:"ageSeconds"`
}

type entry struct {
	text string
	at   time.Time // on this instance's clock
}

type snapshot struct {
	receivedAt time.Time
	entries    map[Attempt]entry
}

// Board has the reports of all instances. It is safe for concurrent use.
type Board struct {
	instance uint64

	mu    sync.Mutex
	own   map[Attempt]entry
	peers map[uint64]snapshot
}

// NewBoard returns an empty Board for the instance with this number.
func NewBoard(instance uint64) *Board {
	return &Board{instance: instance, own: map[Attempt]entry{}, peers: map[uint64]snapshot{}}
}

// Set replaces the report of an attempt that runs here. An empty text removes it.
func (b *Board) Set(a Attempt, text string, now time.Time) {
	text = oneLine(text)
	b.mu.Lock()
	defer b.mu.Unlock()
	if text == "" {
		delete(b.own, a)
		return
	}
	b.own[a] = entry{text: text, at: now}
}

// oneLine returns at most MaxTextSize bytes of valid UTF-8, without control characters.
func oneLine(text string) string {
	words := strings.FieldsFunc(text, func(r rune) bool { return unicode.IsSpace(r) || unicode.IsControl(r) })
	line := strings.ToValidUTF8(strings.Join(words, " "), "\uFFFD")
	return strings.Clone(strings.ToValidUTF8(line[:min(len(line), MaxTextSize)], ""))
}

// Latest returns the report of an attempt, or nil if it has made none.
func (b *Board) Latest(a Attempt, now time.Time) *Report {
	b.mu.Lock()
	defer b.mu.Unlock()
	e, found := b.own[a]
	for _, s := range b.peers {
		if !found {
			e, found = s.entries[a]
		}
	}
	if !found {
		return nil
	}
	return &Report{Text: e.text, AgeSeconds: max(0, now.Sub(e.at)).Round(time.Millisecond).Seconds()}
}

// Snapshot returns the reports of this instance for Receive, or nil if it has none. If they do not fit, each
// snapshot leaves out other ones.
func (b *Board) Snapshot(now time.Time) []byte {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.own) == 0 {
		return nil
	}
	data := binary.BigEndian.AppendUint64(nil, b.instance)
	for a, e := range b.own {
		if len(data)+headerSize+len(e.text) > maxSnapshotSize {
			break
		}
		data = binary.BigEndian.AppendUint64(data, uint64(a))
		data = binary.BigEndian.AppendUint64(data, uint64(now.Sub(e.at)))
		data = append(data, byte(len(e.text)))
		data = append(data, e.text...)
	}
	return data
}

// Receive replaces the reports of another instance with its Snapshot.
func (b *Board) Receive(data []byte, now time.Time) {
	if len(data) < instanceSize || binary.BigEndian.Uint64(data) == b.instance {
		return
	}
	entries := map[Attempt]entry{}
	for rest := data[instanceSize:]; len(rest) >= headerSize; {
		end := min(len(rest), headerSize+int(rest[headerSize-1]))
		age := time.Duration(binary.BigEndian.Uint64(rest[8:]))
		entries[Attempt(binary.BigEndian.Uint64(rest))] = entry{text: oneLine(string(rest[headerSize:end])), at: now.Add(-age)}
		rest = rest[end:]
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.peers[binary.BigEndian.Uint64(data)] = snapshot{receivedAt: now, entries: entries}
}

// ForgetSilentInstances removes the reports of instances that have sent no snapshot for a while.
func (b *Board) ForgetSilentInstances(now time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	maps.DeleteFunc(b.peers, func(_ uint64, s snapshot) bool { return now.Sub(s.receivedAt) > snapshotTTL })
}
