package gateway

import "time"

// reportLeftDuringStart tells the function's owner of a request that was not run, because its client left during a start.
// Nobody else may ever notice: the sender of a webhook often does not try again.
func (inv *invocation) reportLeftDuringStart() {
	if inv.isAsync() || inv.isHealthCheck() || inv.retried {
		return
	}
	now := time.Now()
	inv.dispatcher.CountLeftDuringStart(now)
	if n := inv.g.leftDuringStartLog.add(inv.dispatcher.Ref(), now); n > 0 {
		inv.g.cfg.Log.Warn("a client left while the function was starting, so its request was not run; send webhooks to /async-function/NAME",
			"function", inv.dispatcher.Name(), "requests", n, "last", inv.r.Method+" "+loggedPath(inv.r.RequestURI))
	}
}
