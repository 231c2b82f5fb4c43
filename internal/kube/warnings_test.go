package kube

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/pods/podtest"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/providertest"
)

func TestInvalidSettingNotices(t *testing.T) {
	v, _, owner := newTestCache("ns")
	listAll(v, "ns")
	put := func(max string) {
		d := deployment("ns", "f", "d", map[string]string{"app": "d"}, map[string]string{"weir/function": "true", "weir/max": max})
		v.putWorkload(readDeployment(d))
	}
	expect := func(when string, n int) {
		t.Helper()
		if len(owner.all) != n {
			t.Errorf("%s: sent %v, expected %d", when, owner.all, n)
		}
	}
	owner.leader = false
	put("many")
	expect("not the leader", 0)
	owner.leader = true
	v.sendPendingWarnings()
	v.sendPendingWarnings()
	put("many")
	expect("the same value", 1)
	put("few")
	expect("another value", 2)
	put("3")
	expect("a valid value", 2)
	put("few")
	expect("invalid again", 3)

	// Objects whose mark as a function is invalid.
	suspicious := deployment("ns", "g", "e", map[string]string{"app": "e"}, map[string]string{"weir/function": "ture"})
	for range 2 {
		v.putWorkload(readDeployment(suspicious))
		v.sendPendingWarnings()
	}
	expect("an invalid mark", 4)
	v.deleteWorkload(kindDeployments, types.NamespacedName{Namespace: "ns", Name: "g"})
	v.deleteWorkload(kindDeployments, types.NamespacedName{Namespace: "ns", Name: "f"})
	if len(v.namespaces) != 0 {
		t.Errorf("%d namespaces are left", len(v.namespaces))
	}
}

func TestConnectorNotice(t *testing.T) {
	v, f, owner := newTestCache("ns")
	listAll(v, "ns")
	for name, annotations := range map[string]map[string]string{"f": marked, "other": nil} {
		d := deployment("ns", name, name, map[string]string{"app": name}, annotations)
		d.Spec.Template.Annotations = map[string]string{"topic": "orders"}
		v.putWorkload(readDeployment(d))
		v.putWorkload(readDeployment(d))
	}
	if len(owner.all) != 1 || owner.all[0] != "Deployment f NeedsConnector" {
		t.Errorf("sent %v, expected one Event for the function", owner.all)
	}
	if invalid := f.Get(function.Ref{Name: "f", Namespace: "ns"}).Function().InvalidSettings; len(invalid) > 0 {
		t.Errorf("rejected %v, which a connector may use", invalid)
	}
}

//test:slow
func TestInvalidSettingEvents(t *testing.T) {
	t.Parallel()
	p := newTestNamespace(t, kindDeployments)
	p.make(t, providertest.Function{Name: "f", Settings: settings("weir/max", "many")})
	first := p.start(t).waitSynced(t)
	eventually(t, "leading", first.IsLeader)
	second := p.start(t).waitSynced(t)
	defer func() {
		if t.Failed() {
			t.Logf("Events: %+v\nfirst: %q\nsecond: %q", p.events(t, "BadSetting"), first.log.matching(""), second.log.matching(""))
		}
	}()
	eventually(t, "an Event", func() bool { return len(p.events(t, "BadSetting")) == 1 })
	p.replaceSettings(t, p.ref("f"), settings("weir/max", "few"))
	eventually(t, "an Event for the other value", func() bool { return len(p.events(t, "BadSetting")) == 2 })
	for _, e := range p.events(t, "BadSetting") {
		if e.InvolvedObject.Kind != kindDeployments || e.InvolvedObject.Name != "f" || e.Type != "Warning" || e.Source.Component != "weir" ||
			!strings.Contains(e.Message, "weir/max") || e.Count != 1 {
			t.Errorf("the Event is %+v", e)
		}
	}
	for _, l := range []*testProvider{first, second} {
		if n := len(l.log.matching("BadSetting", "many")); n != 1 {
			t.Errorf("logged %d times, expected once", n)
		}
	}
}

// The notice is for fwatchdogs only: it is sent once a pod is known to be one.
func TestShortGraceNotice(t *testing.T) {
	v, f, owner := newTestCache("ns")
	listAll(v, "ns")
	app := map[string]string{"app": "f"}
	d := deployment("ns", "f", "u", app, marked)
	d.Spec.Template.Spec.Containers = []corev1.Container{{Name: "f"}}
	v.putWorkload(readDeployment(d))
	put := func(ready bool) {
		p := livePod("ns", "p", "p", app, workloadKey{})
		if ready {
			podtest.SetRunning(p, "198.51.100.1")
		}
		v.putPod(readPod(p))
	}
	for _, kind := range []fleet.PodKind{fleet.KindNoWatchdog, fleet.KindWatchdog, fleet.KindWatchdog} {
		put(false)
		f.Get(function.Ref{Name: "f", Namespace: "ns"}).Pods()[0].SetStatus(fleet.PodStatus{State: fleet.PodStarted, Kind: kind})
		before := len(owner.all)
		put(true)
		if kind == fleet.KindNoWatchdog && len(owner.all) != before {
			t.Errorf("sent for a pod without fwatchdog: %v", owner.all)
		}
	}
	if len(owner.all) != 1 || owner.all[0] != "Deployment f GraceTooShort" {
		t.Errorf("sent %v, expected one", owner.all)
	}
}

// If the watch misses the deletion of an object with an invalid setting, a new leader must not report it.
func TestMissedDeletionOfMisconfiguredObject(t *testing.T) {
	v, _, events := newTestCache("ns")
	listAll(v, "ns")
	events.leader = false
	v.putWorkload(readDeployment(deployment("ns", "f", "u", labelsOfF, map[string]string{"weir/function": "maybe"})))
	if len(v.namespaces["ns"].misconfigured) != 1 {
		t.Fatal("the setting counts as valid")
	}
	workloadStore(v, "ns", "deployments.apps", kindDeployments, readDeployment).Retain(nil)
	events.leader = true
	v.sendPendingWarnings()
	if len(events.all) != 0 {
		t.Errorf("Events about a deleted object: %q", events.all)
	}
}
