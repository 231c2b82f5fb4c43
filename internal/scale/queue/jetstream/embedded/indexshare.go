package embedded

import "github.com/weir-run/weir/internal/scale/queue/jetstream/natsfile"

// The embedded server keeps an entry in memory for each record and dead letter, and for each item that was delivered and not
// acknowledged. Together they are the index. Items that were never delivered need no entry.
// The entries are counted, because a measurement would include caches, and must not decide which results are deleted for good.
//
// The index gets 65 % of what the memory limit leaves beside baseMemory: 280 of 512 MiB. That is room for a million
// records, or for as many dead letters. Only records can be deleted without a loss, so they get what the others leave:
//
//   - Dead letters may take seven eighths. Further failed calls are parked.
//   - Delivered items may take what the dead letters leave, but for a sixteenth. Then a lane delivers only those again.
//   - Records get the rest, which is at least that sixteenth. New ones replace the oldest.
//
// The server also remembers the message ID of each Put with a key, for all of Config.Window. These keys have room of their own,
// and beyond it they borrow from the index. PutOnce needs a key only behind a long lane, so a dataset that has used all that
// room waits until its lane is short.

const (
	// These are the bytes of an entry, including its part in the index of a recently used block.
	RecordCost   = 270
	LetterCost   = 230
	deliveryCost = 190
	keyCost      = 150
	// blockCost is for a block that stays for a few results of a quiet function, after those of a busy one were deleted.
	blockCost = 10 << 10
	// A delivered item that waits for a retry also has a record.
	retryCost = deliveryCost + RecordCost

	// idleMemory is what weir needs with an empty store, including its margin and the room for garbage. While calls run, the
	// server also has four blocks in memory.
	idleMemory = 48 << 20
	baseMemory = idleMemory + 4*natsfile.BlockSize
	// MinDeliveries is how many items any lane may have delivered, so that the retries of other functions never stop it.
	MinDeliveries = 256
	// minKeys message IDs always fit, so that a store at its limit still takes datasets.
	minKeys = 1000
	// The limits follow the use in steps of 1/limitSteps of the share, because each change is a request to the server.
	limitSteps = 256
)

// indexUse counts the entries of the index.
type indexUse struct{ records, letters, deliveries, keys, sparseBlocks int64 }

// bytes leaves out the keys and the blocks.
func (u indexUse) bytes() int64 {
	return u.records*RecordCost + u.letters*LetterCost + u.deliveries*deliveryCost
}

// indexLimits has the most entries of each kind.
type indexLimits struct{ records, letters, deliveriesPerLane int64 }

const sharePercent = 65

// IndexShare returns the bytes for the index.
func IndexShare(limit int64) int64 { return max(limit-baseMemory, limit/4) * sharePercent / 100 }

// limitFor returns the memory limit whose IndexShare has so many bytes.
func limitFor(share int64) int64 { return share*100/sharePercent + baseMemory }

// canOpen reports whether a store fits into a memory limit. It may exceed its share, because an older weir or one with more
// memory may have filled it.
func (u indexUse) canOpen(limit int64) bool {
	u.records = max(u.records, minRecords(IndexShare(limit)))
	return u.bytes() <= mostForStore(limit)
}

// mostForStore leaves a fifth of the memory to the load, and to the copy of the index that the server saves regularly.
func mostForStore(limit int64) int64 { return max(limit-idleMemory, limit/4) * 4 / 5 }

// keyRoom returns the bytes that are only for keys: enough for a million in 512 MiB. A small memory has little to spare.
func keyRoom(limit int64) int64 { return max((limit-128<<20)*2/5, limit/32) }

// maxKeys returns how many keys fit. They may borrow three quarters of the share, as far as records have it.
func (u indexUse) maxKeys(limit int64) int64 {
	borrowable := max(0, IndexShare(limit)*3/4-u.letters*LetterCost-u.deliveries*retryCost)
	return max(minKeys, min(keyRoom(limit)+borrowable, mostForStore(limit)-u.bytes())/keyCost)
}

// shareBesideKeys returns what the keys leave of the IndexShare.
func (u indexUse) shareBesideKeys(limit int64) int64 {
	share := IndexShare(limit)
	step := max(1, share/limitSteps)
	borrowed := min(max(0, u.keys*keyCost-keyRoom(limit)), share*3/4)
	return share - borrowed/step*step
}

func minRecords(share int64) int64 { return share / 16 / RecordCost }

// limits divides a share. The records also get excess bytes.
func (u indexUse) limits(share, excess int64) indexLimits {
	step := max(1, share/limitSteps)
	rounded := func(bytes int64) int64 { return bytes / step * step }
	letters := rounded(u.letters * LetterCost)

	// As in package memory, a lane may hold a multiple of what is free. One lane thus stops at three quarters of the room.
	forRetries := max(share*15/16-letters, share/16)
	free := forRetries - rounded(u.deliveries*retryCost)

	forRecords := share + excess - letters - rounded(u.deliveries*deliveryCost) - rounded(u.sparseBlocks*blockCost)
	return indexLimits{
		letters:           share * 7 / 8 / LetterCost,
		deliveriesPerLane: max(MinDeliveries, min(forRetries, 3*free)/retryCost),
		records:           max(forRecords/RecordCost, minRecords(share)+rounded(u.deliveries*retryCost)/retryCost),
	}
}
