package call

import (
	"context"
	"errors"
	"fmt"

	"github.com/weir-run/weir/internal/fwatchdog/admission"
	"github.com/weir-run/weir/internal/fwatchdog/handler"
	"github.com/weir-run/weir/internal/http/proxy"
)

// ProxyRunner returns the Runner of ModeProxy. p is the proxy of s.
func ProxyRunner(s *handler.Supervisor, p *proxy.Proxy) Runner {
	survival := &handler.SurvivalCheck{Proxy: p}
	return func(c *Call) (err error) {
		if err := s.CheckPort(); err != nil {
			return err
		}
		exec, write := c.deadlines()
		switch {
		case c.clock == nil: // a readiness check must not wake the handler
			return p.Serve(c.ResponseWriter, c.Request, exec, write)
		case c.Ticket.Class == admission.ClassProbe:
			err = p.Serve(c, c.Request, exec, write)
			if err != nil && s.IsAsleep() && !c.ResponseStarted() && !errors.Is(err, context.Canceled) {
				c.respondToProbe() // the handler's stop has interrupted the probe
				return nil
			}
		case c.Ticket.AsyncTime > 0:
			processes := survival.Processes(c)
			err = s.Serve(c, c.Request, exec, write)
			if isBrokenConnection(err) && !errors.Is(err, handler.ErrInterrupted) && !c.ResponseStarted() && survival.Survived(c.Request.Context(), c, processes) {
				err = fmt.Errorf("%w; %w", err, handler.ErrSurvived)
			}
		default:
			err = s.Serve(c, c.Request, exec, write)
		}
		if errors.Is(err, proxy.ErrUnreachable) {
			s.RecordConnectionRefused()
		}
		return err
	}
}
