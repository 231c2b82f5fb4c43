package local

import (
	"context"

	"github.com/openfaas/faas-provider/logs"

	"github.com/weir-run/weir/internal/base/function"
)

// Logs implements api.LogReader. It has the last lines of all replicas, also of those that have ended.
func (p *Provider) Logs(ctx context.Context, r logs.Request, yield func(logs.Message) error) error {
	p.mu.Lock()
	w, err := p.findWorkload(function.Ref{Name: r.Name, Namespace: r.Namespace})
	p.mu.Unlock()
	if err != nil {
		return err
	}
	return w.history.Read(ctx, r, yield)
}

// LastOutput implements api.LocalReader. It covers all replicas since the last change of the function's process.
func (p *Provider) LastOutput(ref function.Ref) function.Output {
	p.mu.Lock()
	w, err := p.findWorkload(ref)
	if err != nil {
		p.mu.Unlock()
		return nil
	}
	from := w.revisionFirstLine
	p.mu.Unlock()
	return w.history.LastOutput("", from)
}
