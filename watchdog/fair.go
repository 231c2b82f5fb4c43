package watchdog

import (
	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/waitlist"
	"github.com/weir-run/weir/internal/fwatchdog/admission"
)

func (c *Config) fairQueueKey() waitlist.FairQueueKey {
	key, _ := waitlist.ParseFairQueueKey(c.FairQueue) // see checkFairQueue
	return key
}

func (c *Config) checkFairQueue(report reportFunc) {
	if key, err := waitlist.ParseFairQueueKey(c.FairQueue); err != nil {
		report("fair_queue", c.FairQueue, err.Error())
	} else if key != waitlist.FairQueueOff && c.MaxInflight <= 0 {
		report("fair_queue", c.FairQueue, contract.SettingName("max_inflight")+" to be set too, because without a limit no request waits")
	}
}

// logIneffectiveFairQueue reports what only the requests can show.
func (w *Watchdog) logIneffectiveFairQueue(a *admission.Controller) {
	name := contract.SettingName("fair_queue")
	a.OnNoClients = func(requests int) {
		w.log.warnf("none of the first %d requests had the header %s, so all count as one client; check %s", requests, w.cfg.fairQueueKey(), name)
	}
	a.OnOneClient = func() {
		w.log.warnf("%s sees only one client, although X-Forwarded-For names several, so they take no turns. It probably sees a proxy's address: "+
			"let the proxy write only the client's address into a header, and set %[1]s to its name", name)
	}
	a.OnNoQueue = func() {
		w.log.warnf("%s has no effect on requests that do not come through weir, because they cannot wait; set %s", name, contract.SettingName("max_queue"))
	}
}
