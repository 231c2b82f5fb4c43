package watchdog

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/settings"
	"github.com/weir-run/weir/internal/fwatchdog/call"
	"github.com/weir-run/weir/internal/fwatchdog/fork"
	"github.com/weir-run/weir/internal/fwatchdog/parent"
	"github.com/weir-run/weir/internal/fwatchdog/portfinder"
	"github.com/weir-run/weir/internal/host/proctable"
)

// What fwatchdog does only as a replica of a weir on the same machine.

// handlerEnviron returns the environment of the handler; see contract.HandlerEnvPrefix.
func handlerEnviron(environ []string) (own []string) {
	for _, variable := range environ {
		if rest, ok := strings.CutPrefix(variable, contract.HandlerEnvPrefix); ok {
			own = append(own, rest)
		}
	}
	if own != nil {
		return own
	}
	return slices.DeleteFunc(slices.Clone(environ), func(v string) bool {
		name, _, _ := strings.Cut(v, "=")
		return name == contract.EnvReplica || name == contract.EnvIdleTime || name == contract.EnvLogMark
	})
}

// reportScriptWork keeps weir from stopping the replica while a script's work outlives its request. See fork.Handler.OnWork.
func (w *Watchdog) reportScriptWork(jobs, abandoned bool) {
	work := ""
	if jobs {
		work = "a background job of an earlier request still runs"
	} else if abandoned {
		work = "a script still runs after its client has left"
	}
	w.scriptWork.Store(work)
	parent.Send(contract.Event{Kind: contract.EventBusy, Text: work, HasSlot: abandoned})
}

const (
	// serverCheckInterval is how often the process of a request is checked for being a server.
	serverCheckInterval = 3 * time.Second
	// serverCheckTimeout limits the wait for the responses of its ports.
	serverCheckTimeout = time.Second
	// lowestEphemeralPort is the first port that systems choose by themselves. Programs use those for
	// their helpers, such as a browser.
	lowestEphemeralPort = 32768
)

// browserDriverPorts are the defaults of the browsers and drivers that programs start for their work.
var browserDriverPorts = []uint16{2828, 4444, 9222, 9515}

// failRequestsIfProgramIsServer makes h end a request if its process serves HTTP. Such a
// process never exits, so the request would hang until its timeout.
func failRequestsIfProgramIsServer(h *fork.Handler) {
	given, _ := strconv.ParseUint(settings.ParseEnviron(h.Environ)["PORT"], 10, 16)
	before := proctable.NewListenerScanner(0)
	h.Examine, h.RefuseInterval = nil, serverCheckInterval
	h.Refuse = func(pid int) error {
		ctx, cancel := context.WithTimeout(context.Background(), serverCheckTimeout)
		defer cancel()
		scanner := *before // requests are checked concurrently
		for _, l := range scanner.Scan(pid, false) {
			port := l.Port()
			if port >= lowestEphemeralPort || slices.Contains(browserDriverPorts, port) {
				continue
			}
			if port == uint16(given) || portfinder.ServesApplication(ctx, l) {
				return fmt.Errorf("%w (it listens on port %d), but it runs as a program that responds on stdout: "+
					"add \"mode: http\" to the function's environment in the stack file, or \"mode: streaming\" if this is intended", call.ErrProgramIsServer, port)
			}
		}
		return nil
	}
}
