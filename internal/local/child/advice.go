package child

import (
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
)

// notListeningText describes a handler that runs, but does not serve.
func (p *Process) notListeningText(waited time.Duration) string {
	r := &p.reports
	if r.elsewhere != "" {
		return fmt.Sprintf("the server listens only at %.200s after %s, not at its %s. Unless it is still starting, remove that setting, so that weir finds the port",
			r.elsewhere, waited, contract.SettingName("upstream_url"))
	}
	if port := p.command.FixedPort(); port != 0 && r.unusable != "" {
		return fmt.Sprintf("the server listens on %.200s, but not on port %d: correct --server-port, or leave it out", r.unusable, port)
	}
	problem, advice := fmt.Sprintf("the program has opened no port after %s", waited), ". "+p.modeAdvice()
	if r.unusable != "" {
		problem, advice = fmt.Sprintf("the program serves no HTTP after %s; it listens only on %.200s", waited, r.unusable), ""
	}
	if r.addressInUse && !r.listens {
		advice = ". " + p.portAdvice(r.wanted)
	} else if p.command != nil {
		advice = ". " + p.command.OwnPortAdvice() + advice
	}
	return problem + advice
}

func (p *Process) modeAdvice() string {
	if p.command != nil {
		return "If it reads stdin and writes stdout, add --mode streaming"
	}
	return "If it reads stdin and writes stdout, remove mode: http"
}

// portAdvice is for a server that cannot get its port. wanted is the port that its error names, or 0.
func (p *Process) portAdvice(wanted int) string {
	const advice = "stop that program, or let the server listen on $PORT"
	fixed := p.spec.FixedPort
	switch command := p.command; {
	case command != nil && wanted != 0 && slices.Contains(command.OwnPorts, wanted):
		return fmt.Sprintf("It needs port %d, but weir has it: start weir run with --port %d", wanted, command.SparePort)
	case command != nil && wanted != 0 && PortInUse(wanted):
		fixed = wanted
		fallthrough
	case fixed != 0 && PortInUse(fixed):
		return fmt.Sprintf("Its port %d is in use by another program: %s", fixed, advice)
	case fixed != 0:
		return fmt.Sprintf("Its port %d may be blocked for a minute after its last run: let the server set SO_REUSEADDR, or listen on $PORT", fixed)
	case command != nil:
		return command.OwnPortAdvice() + ". If its port is in use by another program, " + advice
	}
	return "Its port may be in use by another program, or by weir itself (WEIR_LISTEN, WEIR_METRICS_LISTEN, WEIR_DASHBOARD_LISTEN): " + advice
}

// notReadyAdvice tells a server that redirects or refuses the check from one that may still be loading.
func notReadyAdvice(status int) string {
	if status >= http.StatusMultipleChoices && status < http.StatusInternalServerError {
		return "Correct --ready-path. If the server expects its host name or HTTPS, use a URL such as https://shop.example/up"
	}
	return "If it needs more time, raise --start-timeout; otherwise correct --ready-path"
}
