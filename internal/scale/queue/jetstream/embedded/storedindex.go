package embedded

import "fmt"

// checkMemory returns an error if the index of the directory does not fit into the memory. The server builds all of it when it
// starts, so weir would be killed after each restart.
func (e *Server) checkMemory() error {
	records, err := e.Files(e.cfg.Records).EstimateSubjects()
	if err != nil {
		return err
	}
	use := indexUse{records: min(records, e.MaxRecords())}
	if err := e.Files(e.cfg.Letters).EachMessage(0, func(uint64, []byte) { use.letters++ }); err != nil {
		return err
	}
	limit := e.cfg.MemoryLimit()
	if use.canOpen(limit) {
		return nil
	}
	const step = 64 << 20
	needed := (limitFor(use.bytes()) + step - 1) / step * step
	return fmt.Errorf("its %d dead letters and about %d results need a memory limit of %d MiB, and weir has %d MiB; nothing was deleted: %s",
		use.letters, use.records, needed>>20, limit>>20, e.cfg.MemoryRemedy)
}

// MaxRecords returns the limit that the records had when the directory was last used, which the indexKeeper changes. The files
// still have some that were deleted for it.
func (e *Server) MaxRecords() int64 {
	if limit, ok := e.Files(e.cfg.Records).MaxMessages(); ok {
		return limit
	}
	return e.cfg.MaxRecords // the server reports a damaged file
}
