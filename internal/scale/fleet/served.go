package fleet

// MarkServed is called when the pod has served a request without a failure.
func (p *Pod) MarkServed() { p.served.Store(true) }

// HasServed reports whether MarkServed was called. Health checks and light requests do not count.
func (p *Pod) HasServed() bool { return p.served.Load() }
