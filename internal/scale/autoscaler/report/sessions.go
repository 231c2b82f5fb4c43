package report

import (
	"fmt"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/scale/autoscaler/format"
	"github.com/weir-run/weir/internal/scale/autoscaler/measure"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
)

// streamsProblem does not lead the summary, because the slots may well be enough.
func streamsProblem(s measure.Sessions) []replicaProblem {
	if s.Streams == 0 {
		return nil
	}
	return []replicaProblem{{
		reason: "StreamsTakeSlots", label: "Streams", headline: "streams can take all slots",
		text: fmt.Sprintf("Open streams hold %d of the %d slots of a replica. If they take all, the other requests of their sessions time out. Exempt them with %s=GET, or raise the limit.",
			min(s.Streams, s.Slots), s.Slots, contract.SettingName("light_requests")),
	}}
}

func withSessions(m policy.Summary, s measure.Sessions, d policy.Decision) policy.Summary {
	if names := s.Pods(); len(names) > 0 {
		var times []string
		for _, name := range names {
			times = append(times, name+" for "+format.Duration(max(time.Second, s.Left[name])))
		}
		m.Add("Sessions", "keep "+listPods(times)+", or longer if they are used ("+contract.SettingName("weir/sessions")+")")
	}
	if d.Reason == policy.ReasonSessions {
		m.Add("Waiting", s.Blocker)
	}
	if d.UncountedShare >= 0.01 {
		m.Add("Overload", fmt.Sprintf("%.0f%% of the load is not counted above, because more replicas would not help: sessions cannot move, "+
			"and clients without a cookie or an MCP session share one replica", 100*d.UncountedShare))
	}
	for _, p := range streamsProblem(s) {
		if s.Streams >= s.Slots {
			m.Headline += "; streams hold all slots of a replica"
		}
		m.Add(p.label, p.text)
	}
	return m
}
