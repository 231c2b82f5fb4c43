package kube

import (
	"bytes"
	"encoding/json"
	"fmt"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/weir-run/weir/internal/kube/client"
)

const (
	// driftWindow is the longest pause between two writes that belong together. GitOps tools may
	// compare only once an hour, and the function must become idle in between.
	driftWindow = 6 * time.Hour
	// driftEventInterval is the least time between two Events. Kubernetes keeps one for an hour.
	driftEventInterval = 30 * time.Minute
	// hpaManager is the field manager of HorizontalPodAutoscalers in most clusters.
	hpaManager = "kube-controller-manager"
)

// replicasWriter is who has set spec.replicas.
type replicasWriter struct {
	// manager is empty if nobody owns the field. That is so after scaling to zero, and the API server
	// then records no writer of the Scale subresource until a manifest sets the field again.
	manager string
	// scaled: it used the Scale subresource, not a manifest.
	scaled bool
}

func replicasWriterOf(meta *metav1.ObjectMeta) replicasWriter {
	for _, entry := range meta.ManagedFields {
		if entry.Subresource == "status" || entry.FieldsV1 == nil || !bytes.Contains(entry.FieldsV1.GetRawBytes(), []byte(`"f:replicas"`)) {
			continue
		}
		var set struct {
			Spec struct {
				Replicas *struct{} `json:"f:replicas"`
			} `json:"f:spec"`
		}
		if json.Unmarshal(entry.FieldsV1.GetRawBytes(), &set) == nil && set.Spec.Replicas != nil {
			return replicasWriter{entry.Manager, entry.Subresource == "scale"}
		}
	}
	return replicasWriter{}
}

// replicaDrift counts how often in a row one writer has replaced an autoscaler's replicas by the same number.
type replicaDrift struct {
	writer          replicasWriter
	replicas, count int
	last, reported  time.Time
}

// recordChange records a change of replicas that no autoscaler made, and returns whether an Event is due.
func (s *replicaDrift) recordChange(writer replicasWriter, replicas int, now time.Time) (eventDue bool) {
	if writer != s.writer || replicas != s.replicas || now.Sub(s.last) > driftWindow {
		s.writer, s.replicas, s.count = writer, replicas, 0
	}
	s.count, s.last = s.count+1, now
	enough := 2
	if writer.scaled {
		enough = 3 // people repeat kubectl scale
	}
	return s.count >= enough && now.Sub(s.reported) >= driftEventInterval
}

func (s *replicaDrift) warning() warning {
	advice := "Remove spec.replicas from the manifest in git, or from its Helm chart, and use the annotation weir/min for a minimum. " +
		"If the field must stay, Argo CD needs ignoreDifferences for /spec/replicas and the sync option RespectIgnoreDifferences=true."
	if s.writer.scaled {
		advice = "Stop the job or autoscaler that scales it. For a minimum, put the annotation weir/min into the manifest in git, without spec.replicas."
	}
	return warning{"ReplicasSetBack", fmt.Sprintf(
		"The field manager %q keeps setting replicas back to %d. That undoes the scaling: it starts idle functions and stops busy pods. %s",
		s.writer.manager, s.replicas, advice)}
}

// detectReplicaDrift reports a writer that keeps undoing the scaling of w. latest is the next state of w.
func (c *objectCache) detectReplicaDrift(ns *namespaceCache, w, latest *workload) {
	by := latest.replicasWriter
	isHPA := by.scaled && (by.manager == hpaManager || ns.hpaCount[keyOf(w.objectRef())] > 0)
	if latest.replicas == w.replicas || by.manager == "" || by.manager == client.FieldManager || isHPA || !c.synced(ns.name) {
		return
	}
	now := time.Now()
	if !w.drift.recordChange(by, latest.replicas, now) {
		return
	}
	if n := w.drift.warning(); c.sendEvent(w.objectRef(), n.event()) {
		w.drift.reported = now
		c.log.Warn(n.message, "kind", w.kind, "function", w.ref.String(), "reason", n.reason)
	}
}
