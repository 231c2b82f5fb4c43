package jetstream

import "context"

// With Config.Sync, the embedded store survives a power failure. Its streams are separate files, and any write may reach the
// disk early. So a write is synced before anything happens that relies on it:
//
//   - An item is synced before Put returns. That goes for a duplicate too, whose original may still wait for its sync.
//   - A dead letter is synced before AddDeadLetter returns, and thus before the record says that the call has ended.
//   - The records are synced before an item is removed, and before a reader learns their numbers.
//
// Nobody waits for the sync of a removal. If it is lost, the item is delivered again, and its record says that it has ended.

func (s *callStream) commitItems(ctx context.Context) error {
	return s.backend.Commit(ctx, s.queueName(), true)
}

func (s *letterStream) commitDeadLetters(ctx context.Context) error {
	return s.backend.Commit(ctx, s.cfg.lettersName(), false)
}

func (s *recordStream) commitRecords(ctx context.Context) error {
	return s.backend.Commit(ctx, s.cfg.recordsName(), false)
}

// commitRecordsNow is for a client that waits, and may cancel one call after the other.
func (s *recordStream) commitRecordsNow(ctx context.Context) error {
	return s.backend.Commit(ctx, s.cfg.recordsName(), true)
}

// commitRecordsThrough keeps the numbers up to last from being used again after a power failure. A reader would skip those records.
func (s *recordStream) commitRecordsThrough(ctx context.Context, last uint64) error {
	if last == s.committedRecord.Load() {
		return nil
	}
	if err := s.commitRecords(ctx); err != nil {
		return err
	}
	s.committedRecord.Store(last)
	return nil
}
