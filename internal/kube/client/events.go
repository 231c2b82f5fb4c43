package client

import (
	"context"
	"strings"
	"sync/atomic"
	"unicode/utf8"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"
	eventrecord "k8s.io/client-go/tools/record"

	"github.com/weir-run/weir/internal/base/function"
)

// The API server rejects longer texts.
const maxEventReasonLength, maxEventMessageLength, maxEventInstanceLength = 128, 1024, 128

// EventSender sends Events with client-go's recorder. It merges repeated Events, and limits those of
// one object: 25 at once, then one every 5 minutes, for each result of eventBudget.
type EventSender struct {
	recorder atomic.Pointer[eventrecord.EventRecorderLogger] // nil before the first connection
	errors   *ErrorLog
}

// ObjectRef identifies the object of an Event.
type ObjectRef struct {
	Kind, Namespace, Name string
	UID                   types.UID
}

// LeaseKind is the kind of a Lease. Events about other kinds are for the API group apps.
const LeaseKind = "Lease"

// NewEventSender returns a sender that drops all Events until it is started.
func NewEventSender(errors *ErrorLog) *EventSender { return &EventSender{errors: errors} }

// Start sends Events from now on, until ctx is done. identity names this instance.
func (e *EventSender) Start(ctx context.Context, client coreclient.EventsGetter, identity string) {
	broadcaster := eventrecord.NewBroadcaster(eventrecord.WithContext(ctx), eventrecord.WithCorrelatorOptions(eventrecord.CorrelatorOptions{SpamKeyFunc: eventBudget}))
	broadcaster.StartRecordingToSink(eventSink{&coreclient.EventSinkImpl{Interface: client.Events(AllNamespaces)}, e.errors})
	recorder := broadcaster.NewRecorder(runtime.NewScheme(), corev1.EventSource{Component: "weir", Host: truncate(identity, maxEventInstanceLength)})
	e.recorder.Store(&recorder)
}

// eventBudget returns the same text for Events that share a limit: those of one type about one object. Dead letters have
// their own, because they can come every minute for days, and would crowd out the warning that names their cause.
func eventBudget(ev *corev1.Event) string {
	class := ev.Type
	if ev.Reason == function.ReasonDeadLetters {
		class = ev.Reason
	}
	about := ev.InvolvedObject
	return strings.Join([]string{about.Kind, about.Namespace, about.Name, string(about.UID), class}, "/")
}

// Send never blocks.
func (e *EventSender) Send(ref ObjectRef, ev function.Event) {
	recorder := e.recorder.Load()
	if recorder == nil {
		return
	}
	severity, version := corev1.EventTypeNormal, "apps/v1"
	if ev.Warning {
		severity = corev1.EventTypeWarning
	}
	if ref.Kind == LeaseKind {
		version = "coordination.k8s.io/v1"
	}
	about := &corev1.ObjectReference{APIVersion: version, Kind: ref.Kind, Name: ref.Name, Namespace: ref.Namespace, UID: ref.UID}
	(*recorder).Event(about, severity, truncate(ev.Reason, maxEventReasonLength), truncate(ev.Message, maxEventMessageLength))
}

// eventSink logs missing permissions.
type eventSink struct {
	*coreclient.EventSinkImpl
	errors *ErrorLog
}

func (s eventSink) Create(ev *corev1.Event) (*corev1.Event, error) {
	written, err := s.EventSinkImpl.Create(ev)
	s.errors.Observe(APIRequest{"create", "events", ev.Namespace}, err)
	return written, err
}

func (s eventSink) Patch(ev *corev1.Event, data []byte) (*corev1.Event, error) {
	written, err := s.EventSinkImpl.Patch(ev, data)
	s.errors.Observe(APIRequest{"patch", "events", ev.Namespace}, err)
	return written, err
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
