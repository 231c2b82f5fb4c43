package jetstream

import (
	"slices"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// volume is how much of their stream some records take.
type volume struct{ bytes, records int64 }

// unit chooses the part of a volume that a limit counts.
type unit func(volume) int64

func inBytes(v volume) int64   { return v.bytes }
func inRecords(v volume) int64 { return v.records }

// resultIndex has the stored results of each function, by its name. The server cannot tell, because only a record's data names it.
type resultIndex map[string]*functionResults

type functionResults struct {
	results []indexedResult // oldest first
	// dropped counts the entries that may still take memory in front of results.
	dropped int
	bytes   int64
	// keep is the time to live of the newest result, or 0.
	keep time.Duration
}

func (f *functionResults) volume() volume {
	return volume{bytes: f.bytes, records: int64(len(f.results))}
}

// indexedResult is small, because there can be a million.
type indexedResult struct {
	seq uint64
	// stored is in Unix seconds.
	size, stored uint32
}

func (r indexedResult) volume() volume { return volume{bytes: int64(r.size), records: 1} }

func (r indexedResult) age(now time.Time) time.Duration {
	return now.Sub(time.Unix(int64(r.stored), 0))
}

// add ignores the records of calls that have not ended, which the queue still needs.
func (x resultIndex) add(msg *jetstream.RawStreamMsg) {
	function, hasEnded := storage.FunctionOfEnded(msg.Data)
	if !hasEnded {
		return
	}
	if x[function] == nil {
		x[function] = &functionResults{}
	}
	f := x[function]
	f.results = append(f.results, indexedResult{seq: msg.Sequence, size: uint32(len(msg.Data)), stored: uint32(msg.Time.Unix())})
	f.bytes += int64(len(msg.Data))
	f.keep, _ = time.ParseDuration(msg.Header.Get(jetstream.MsgTTLHeader))
}

// prune forgets the results that the server has deleted: those before firstSeq, and those that have expired.
func (x resultIndex) prune(now time.Time, firstSeq uint64) {
	for function, f := range x {
		for len(f.results) > 0 {
			hasExpired := f.keep > 0 && f.results[0].age(now) > f.keep
			if f.results[0].seq >= firstSeq && !hasExpired {
				break
			}
			x.dropOldest(function)
		}
	}
}

// largest returns the function that has the most, and its results. These are empty only if the index is.
// Of equal functions it takes the first by name, so that all instances choose the same.
func (x resultIndex) largest(amount unit) (function string, oldestFirst []indexedResult) {
	var most int64
	for name, f := range x {
		has := amount(f.volume())
		winsTie := has == most && name < function
		if has > most || winsTie {
			function = name
			oldestFirst = f.results
			most = has
		}
	}
	return function, oldestFirst
}

func (x resultIndex) total(amount unit) (sum int64) {
	for _, f := range x {
		sum += amount(f.volume())
	}
	return sum
}

func (x resultIndex) dropOldest(function string) {
	f := x[function]
	f.bytes -= int64(f.results[0].size)
	f.results = f.results[1:]
	f.dropped++
	if len(f.results) == 0 {
		delete(x, function)
	} else if f.dropped > len(f.results)/4 {
		f.results = slices.Clone(f.results)
		f.dropped = 0
	}
}
