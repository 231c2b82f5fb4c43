package proxy

// NewWithoutAddress returns a Proxy for a TCP upstream whose address is not known yet. The
// upstream is unreachable until SetAddress is called.
func NewWithoutAddress() *Proxy {
	p := &Proxy{network: "tcp", host: "localhost"}
	p.pool.proxy = p
	return p
}

// Address returns where new connections go, in the form of net.Dial. It can change, so call
// it for each connection.
func (p *Proxy) Address() (network, address string) {
	if moved := p.moved.Load(); moved != nil {
		return p.network, *moved
	}
	return p.network, p.address
}

// Reset is called when the server is replaced by another at the same address. No existing connection
// gets another request, and abandoned requests are dropped.
func (p *Proxy) Reset() {
	_, address := p.Address()
	p.SetAddress(address)
	p.dropAbandoned()
}

// SetAddress sends all further requests to address, which is host:port. Running requests
// continue, but their connections are not used again.
func (p *Proxy) SetAddress(address string) {
	p.moved.Store(&address)
	p.pool.closeIdle()
	closeIdleConnections(p.http2.Swap(nil), p.outsideHTTP2.Swap(nil)) // the others end after http2IdleTimeout without streams
	p.server.markUnreachable()
	p.protocols.reset()
}
