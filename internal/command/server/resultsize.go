package server

import "github.com/weir-run/weir/internal/scale/queue/storage"

const (
	// minDefaultResultSize applies if WEIR_ASYNC_MAX_BODY is lower, because whoever limits calls does not mean their results.
	minDefaultResultSize = 1 << 20
	// A result is copied several times on its way into the store and out of it, so by default it gets at most
	// 1/resultMemoryDivisor of weir's memory: 4 of 128 MiB.
	resultMemoryDivisor = 32
)

// bodyLimits returns the largest response that is stored as a result, and the largest that is sent as a callback.
// memoryLimit is 0 if there is none.
func (s *Config) bodyLimits(memoryLimit int64) (result, callback int64) {
	usual := min(s.AsyncMaxBody, storage.MaxResultSize)
	if memoryLimit > 0 {
		usual = min(usual, memoryLimit/resultMemoryDivisor)
	}
	usual = max(usual, minDefaultResultSize)
	if !s.resultSizeSet {
		return usual, usual
	}
	return s.AsyncResultSize, max(usual, s.AsyncResultSize)
}
