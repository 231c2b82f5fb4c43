package e2e

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"
)

// A function and its dependencies are woken together, and requests wait until
// the dependencies are ready, too.
func TestDependsOn(t *testing.T) {
	c := requireNode(t)
	r := restrictedRelease(t)
	store := scaleToZero("store", nil)
	store.Image, store.Env = "fibonacci", map[string]string{"START_AFTER": "3s"}
	shop := scaleToZero("shop", map[string]string{"weir/depends-on": "store"})
	dependency, f := r.deploy(t, store), r.deploy(t, shop)
	dependency.waitUntilZero(t)
	f.waitUntilZero(t)
	mark := c.auditPosition(t)
	resp, text := do(t, http.MethodGet, r.instances(t, 2)[0].url+f.path(), nil)
	responded := time.Now()
	if resp.StatusCode != http.StatusOK {
		t.Fatalf("%s %s", resp.Status, text)
	}
	// The dependency reports when it started to listen.
	resp, text = do(t, http.MethodGet, r.instances(t, 2)[0].url+dependency.path()+"/hello/shop", nil)
	listening, err := time.Parse(time.RFC3339Nano, resp.Header.Get("X-Started"))
	if err != nil {
		t.Fatalf("%s %s: %v", resp.Status, text, err)
	}
	if listening.After(responded) {
		t.Errorf("shop responded at %v, before its dependency store was ready at %v", responded, listening)
	}
	started, err := time.Parse(time.RFC3339Nano, getHeader(t, r.instances(t, 2)[0].url+f.path(), "X-Started"))
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("the handler of shop started at %v, the one of store at %v; shop responded at %v", started, listening, responded)
	f.expectOneWake(t, mark)
	dependency.expectOneWake(t, mark)
}

// Traffic through a function's own Service bypasses weir, and still keeps its dependency running.
func TestServiceTrafficKeepsDependency(t *testing.T) {
	r := serviceRelease(t)
	shop := behindService("shop")
	shop.Annotations["weir/depends-on"], shop.Annotations["weir/zero-after"] = "store", "10s"
	dependency, f := r.deploy(t, scaleToZero("store", map[string]string{"weir/zero-after": "2s"})), r.deploy(t, shop)
	f.waitUntilZero(t)
	dependency.waitUntilZero(t)
	f.waitForSlice(t)
	mark, weir := r.c.auditPosition(t), r.instances(t, 2)[0]
	client := socketClient{all: &serviceClients{address: strings.TrimPrefix(r.service(t, f.name), "http://"), served: map[string][]int{}}}
	eventually(t, "store runs for shop long after its idle time", func() error {
		if err := client.call("order"); err != nil {
			t.Fatal(err)
		}
		s, err := weir.scaling(dependency.name)
		if err == nil && (s.IdleSeconds < 15 || !strings.Contains(s.KeptAwake, "needed by shop.")) {
			err = fmt.Errorf("%+v", s)
		}
		return err
	})
	f.waitUntilZero(t)
	dependency.waitUntilZero(t)
	dependency.expectOneWake(t, mark)
}

func getHeader(t *testing.T, url, name string) string {
	t.Helper()
	resp, text := do(t, http.MethodGet, url, nil)
	if resp.StatusCode != http.StatusOK {
		t.Fatalf("%s %s", resp.Status, text)
	}
	return resp.Header.Get(name)
}

// A function with start-with-any wakes with the first request to any function,
// and no request waits for it.
func TestStartWithAny(t *testing.T) {
	c := requireNode(t)
	r := restrictedRelease(t)
	startWithAny := r.deploy(t, scaleToZero("start-with-any", map[string]string{"weir/start-with-any": "true"}))
	other := r.deploy(t, scaleToZero("other", nil))
	called := r.deploy(t, scaleToZero("called", nil))
	for _, f := range []*function{startWithAny, other, called} {
		f.scale(t, 0) // a request of another test may have woken it
		f.waitUntilZero(t)
	}
	mark := c.auditPosition(t)
	if resp, text := do(t, http.MethodGet, r.instances(t, 2)[1].url+called.path(), nil); resp.StatusCode != http.StatusOK {
		t.Fatalf("%s %s", resp.Status, text)
	}
	startWithAny.waitForReplicas(t, 1)
	startWithAny.expectOneWake(t, mark)
	called.expectOneWake(t, mark)
	if all := other.replicaWrites(t, mark, 0); len(all) != 0 {
		t.Errorf("a function without requests was scaled: %v", all)
	}
}

// A schedule in another time zone wakes the function at its time and not
// before.
func TestScheduleWakes(t *testing.T) {
	c := requireNode(t)
	r := restrictedRelease(t)
	const zone = "Asia/Kathmandu" // UTC+05:45
	location, err := time.LoadLocation(zone)
	if err != nil {
		t.Fatal(err)
	}
	const ahead = 45 * time.Second // weir must have read the schedule by then, even on a slow machine
	at := time.Now().In(location).Add(ahead).Truncate(time.Minute).Add(time.Minute)
	mark := c.auditPosition(t)
	f := r.deploy(t, scaleToZero("early", map[string]string{
		"weir/schedule": fmt.Sprintf(`{"TimeZoneID":%q,"Default":{"WakeUp":[%q]}}`, zone, at.Format("15:04"))}))
	if n, err := f.replicas(); time.Now().Before(at) && (n != 0 || err != nil) {
		t.Errorf("%d replicas before the time, %v", n, err)
	}
	f.waitForReplicas(t, 1)
	f.expectOneWake(t, mark)
	for _, w := range f.replicaWrites(t, mark, 0) {
		if late := w.RequestReceivedTimestamp.Sub(at); w.byWeir() && w.Old == 0 {
			measured.add("wake-up time of a schedule → Scale write", ms(late), "not before")
			if late < 0 {
				t.Errorf("woken %v too early, before %v: %v", -late, at, w)
			}
		}
	}
	for _, e := range f.recordedWrites(t, mark, 0) {
		if e.Reason != "schedule" {
			t.Errorf("%v", e)
		}
	}
}

// An invalid setting is reported by an Event, a log line and the API, each with
// the object, the key and the value. The function uses the default, and its
// valid settings apply.
func TestInvalidSettings(t *testing.T) {
	r := restrictedRelease(t)
	bad := map[string]string{"weir/max": "plenty", "weir/target": "-3", "weir/colour": "blue"}
	f := r.deploy(t, scaleToZero("odd", bad))
	f.waitUntilZero(t)
	names := func(text, key, value string) error {
		for _, want := range []string{"odd", key, value} {
			if !strings.Contains(text, want) {
				return fmt.Errorf("no %q in %q", want, text)
			}
		}
		return nil
	}
	for key, value := range bad {
		eventually(t, "an Event names "+key, func() error {
			err := errors.New("no Event")
			for _, e := range f.events(t) {
				if e.Type != "Warning" || !strings.Contains(e.Message, key) {
					continue
				}
				if err = names(e.InvolvedObject.Kind+" "+e.InvolvedObject.Name+": "+e.Message, key, value); err == nil {
					return nil
				}
			}
			return err
		})
		eventually(t, "a line of the log names "+key, func() error {
			err := errors.New("no line")
			for _, line := range r.logs(t) {
				if !strings.Contains(line, "level=WARN") || !strings.Contains(line, key) {
					continue
				}
				if err = names(line, key, value); err == nil {
					return nil
				}
			}
			return err
		})
	}
	got := r.explain(t, "odd")
	if len(got.Faults) != len(bad) || got.Autoscaling.Max != 20 {
		t.Errorf("%+v: want %d faults, and the default max", got, len(bad))
	}
	for _, fault := range got.Faults {
		if bad[fault.Key] != fault.Value || fault.Expected == "" || !strings.Contains(fault.Object, "odd") {
			t.Errorf("invalid setting %+v", fault)
		}
	}
	if resp, text := do(t, http.MethodGet, r.instances(t, 2)[0].url+f.path(), nil); resp.StatusCode != http.StatusOK {
		t.Errorf("%s %s", resp.Status, text)
	}
}
