package local

import "github.com/weir-run/weir/internal/base/function"

// checkOwnPorts reports each weir/listen whose port something else in the stack file needs. If a server had that port,
// weir would send its requests to itself.
func (r *stackDefinitions) checkOwnPorts() {
	users := map[int]string{}
	for _, d := range r.functions {
		for _, port := range []int{d.upstreamPort, localPortOfURL(d.source.URL)} {
			users[port] = "the server of " + d.ref.Name
		}
	}
	for _, d := range r.functions {
		port := d.spec.Listen.Port
		if port == 0 {
			continue
		}
		if user, isTaken := users[port]; isTaken {
			r.addError(d.source.Position, "%s: %s has port %d, but so has %s: weir opens this port itself, so choose another one",
				d.ref.Name, function.ListenAnnotation, port, user)
		}
		users[port] = "that of " + d.ref.Name
	}
}
