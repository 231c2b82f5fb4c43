package jetstream

import (
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// minIndexedSize leaves out the records that are too small to fill the stream before their number does.
const minIndexedSize = 1 << 10

// resultIndex has the stored results of each function, by its name. The server cannot tell, because only a record's data names it.
type resultIndex map[string]*functionResults

type functionResults struct {
	results []indexedResult // oldest first
	bytes   int64
	// keep is the time to live of the newest result, or 0.
	keep time.Duration
}

// indexedResult is small, because there can be a million.
type indexedResult struct {
	seq uint64
	// stored is in Unix seconds.
	size, stored uint32
}

func (r indexedResult) age(now time.Time) time.Duration {
	return now.Sub(time.Unix(int64(r.stored), 0))
}

// add ignores the records of calls that have not ended, which the queue still needs.
func (x resultIndex) add(msg *jetstream.RawStreamMsg) {
	if len(msg.Data) < minIndexedSize {
		return
	}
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

// largest returns the function with the most bytes and its oldest result. ok is false if the index is empty.
func (x resultIndex) largest() (function string, oldest indexedResult, ok bool) {
	var most int64
	for name, f := range x {
		if f.bytes > most {
			function = name
			oldest = f.results[0]
			most = f.bytes
		}
	}
	return function, oldest, most > 0
}

func (x resultIndex) bytes() (sum int64) {
	for _, f := range x {
		sum += f.bytes
	}
	return sum
}

func (x resultIndex) dropOldest(function string) {
	f := x[function]
	f.bytes -= int64(f.results[0].size)
	f.results = f.results[1:]
	if len(f.results) == 0 {
		delete(x, function)
	}
}
