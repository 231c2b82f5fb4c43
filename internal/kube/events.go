package kube

import (
	"context"
	"sync/atomic"
	"unicode/utf8"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"
	eventrecord "k8s.io/client-go/tools/record"

	"github.com/weir-run/weir/internal/base/function"
)

// The API server rejects longer texts.
const maxReason, maxMessage, maxInstance = 128, 1024, 128

// events sends Events with client-go's recorder. It merges repeated Events, and limits those of
// one object: 25 at once, then one every 5 minutes.
type events struct {
	recorder atomic.Pointer[eventrecord.EventRecorderLogger] // nil before the first connection
	errors   *errorLog
}

func (e *events) start(ctx context.Context, client coreclient.EventsGetter, identity string) {
	broadcaster := eventrecord.NewBroadcaster(eventrecord.WithContext(ctx))
	broadcaster.StartRecordingToSink(eventSink{&coreclient.EventSinkImpl{Interface: client.Events(allNamespaces)}, e.errors})
	recorder := broadcaster.NewRecorder(runtime.NewScheme(), corev1.EventSource{Component: "weir", Host: truncate(identity, maxInstance)})
	e.recorder.Store(&recorder)
}

func (e *events) send(ref objectRef, ev function.Event) {
	recorder := e.recorder.Load()
	if recorder == nil {
		return
	}
	severity, version := corev1.EventTypeNormal, "apps/v1"
	if ev.Warning {
		severity = corev1.EventTypeWarning
	}
	if ref.kind == leaseKind {
		version = "coordination.k8s.io/v1"
	}
	about := &corev1.ObjectReference{APIVersion: version, Kind: ref.kind, Name: ref.name, Namespace: ref.namespace, UID: ref.uid}
	(*recorder).Event(about, severity, truncate(ev.Reason, maxReason), truncate(ev.Message, maxMessage))
}

// eventSink logs missing permissions.
type eventSink struct {
	*coreclient.EventSinkImpl
	errors *errorLog
}

func (s eventSink) Create(ev *corev1.Event) (*corev1.Event, error) {
	written, err := s.EventSinkImpl.Create(ev)
	s.errors.observe(apiCall{"create", "events", ev.Namespace}, err)
	return written, err
}

func (s eventSink) Patch(ev *corev1.Event, data []byte) (*corev1.Event, error) {
	written, err := s.EventSinkImpl.Patch(ev, data)
	s.errors.observe(apiCall{"patch", "events", ev.Namespace}, err)
	return written, err
}

// Event sends an Event about a function. It never blocks.
func (p *Provider) Event(ref function.Ref, e function.Event) {
	if t, err := p.view.target(ref); err == nil {
		p.events.send(t.objectRef(), e)
	}
}

// sendLeaderEvent sends an Event if this instance is the leader, and returns whether it
// is. It is for Events that otherwise every instance would send.
func (p *Provider) sendLeaderEvent(ref objectRef, e function.Event) bool {
	if !p.election.isLeader() {
		return false
	}
	p.events.send(ref, e)
	return true
}

// truncate shortens a text to at most n bytes without splitting a character.
func truncate(s string, n int) string {
	if len(s) <= n {
		return s
	}
	n -= len("…")
	for n > 0 && !utf8.RuneStart(s[n]) {
		n--
	}
	return s[:n] + "…"
}
