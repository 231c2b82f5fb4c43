package server

import (
	"math"
	"runtime/debug"

	"github.com/weir-run/weir/internal/host/resource"
	"github.com/weir-run/weir/internal/http/httpserver"
	"github.com/weir-run/weir/internal/scale/memory"
)

const (
	// idleConnectionSize is the memory of a client's connection without a request, including the kernel's.
	idleConnectionSize = 16 << 10
	// maxUnmeasuredConnections makes the evictor ask again after half as many new ones.
	maxUnmeasuredConnections = 1024
	// Idle connections may take 1/minConnectionDivisor of the limit, whatever else fills it.
	minConnectionDivisor = 16
)

func (w *Server) newMemoryBudget() *memory.Budget {
	remedy := "raise resources.limits.memory in weir's chart"
	if w.config.Provider == "local" {
		remedy = "give weir's container, service or machine more memory"
	}
	return memory.New(memory.Config{
		Measure:      resource.NewOwnMemoryFunc(),
		GoLimit:      usersGoLimit,
		CachesWrites: w.config.usesEmbeddedNATS(),
		Remedy:       remedy,
		Log:          w.log,
	})
}

// usersGoLimit is GOMEMLIMIT as the runtime has parsed it, before a budget changes it. Without the variable, it exceeds any memory.
var usersGoLimit = debug.SetMemoryLimit(-1)

// newEvictor closes idle connections when weir has no memory for further ones.
func newEvictor(budget *memory.Budget) *httpserver.IdleConnEvictor {
	e := &httpserver.IdleConnEvictor{
		MinKept:  int(budget.Limit() / minConnectionDivisor / idleConnectionSize),
		Admitted: func() int { return math.MaxInt32 }, PerRequest: 1, OnEvict: func() {}, Refresh: func() {},
	}
	e.Descriptors = func() (used, allowed int) {
		spare := budget.SpareBeside(int64(e.CountIdle())*idleConnectionSize) / idleConnectionSize
		return maxUnmeasuredConnections - int(min(spare, maxUnmeasuredConnections)), maxUnmeasuredConnections
	}
	return e
}
