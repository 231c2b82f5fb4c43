package e2e

import (
	"fmt"
	"io"
	"math"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// restrictedRelease is a release in a namespace where Pod Security `restricted`
// is enforced. Pods that violate it fail the test.
func restrictedRelease(t *testing.T) *release {
	t.Helper()
	c := requireCluster(t)
	if r := sharedRestrictedRelease; r != nil {
		r.saveLogsOnFailure(t)
		return r
	}
	r := &release{c: c, namespace: c.namespace(t, "restricted")}
	c.k(t, "label", "namespace", r.namespace, "pod-security.kubernetes.io/enforce=restricted")
	r.saveLogsOnFailure(t)
	r.helm(t, "install")
	r.instances(t, 2)
	sharedRestrictedRelease = r.share()
	return r
}

var sharedRestrictedRelease *release

// waitForFunction waits until every instance knows a function that was not created
// by deploy.
func (r *release) waitForFunction(t *testing.T, name string) *function {
	t.Helper()
	for _, w := range r.instances(t, r.count()) {
		eventually(t, name+" is known to "+w.name, func() error {
			_, err := w.status(name)
			return err
		})
	}
	return &function{r: r, name: name}
}

// manifest applies a manifest and deletes its objects when the test ends.
func (r *release) manifest(t *testing.T, text string) {
	t.Helper()
	r.c.apply(t, r.namespace, text)
	t.Cleanup(func() {
		if _, err := r.c.kubectl(text, "-n", r.namespace, "delete", "-f", "-", "--ignore-not-found", "--wait=false"); err != nil {
			t.Log(err)
		}
	})
}

// An event is a Kubernetes Event.
type event struct {
	Type, Reason, Message string
	InvolvedObject        struct{ Kind, Name string }
	FirstTimestamp        time.Time
	Count                 int
	Source                struct{ Component string }
}

// events returns weir's Events about the function, oldest first.
func (f *function) events(t *testing.T) []event {
	t.Helper()
	var list struct{ Items []event }
	if err := f.r.c.get("/api/v1/namespaces/"+f.r.namespace+"/events", &list); err != nil {
		t.Fatal(err)
	}
	all := slices.DeleteFunc(list.Items, func(e event) bool {
		return e.InvolvedObject.Name != f.name || e.Source.Component != "weir"
	})
	slices.SortStableFunc(all, func(a, b event) int { return a.FirstTimestamp.Compare(b.FirstTimestamp) })
	return all
}

// logs returns all log lines of the release's instances.
func (r *release) logs(t *testing.T) []string {
	t.Helper()
	text := r.c.k(t, "-n", r.namespace, "logs", "-l", "app.kubernetes.io/name=weir", "--tail=-1")
	return strings.Split(strings.TrimSpace(text), "\n")
}

// A scalingRecord is a change of replicas as weir reports it.
type scalingRecord struct {
	From, To    int
	Reason, Why string
}

func (e scalingRecord) String() string {
	return fmt.Sprintf("%d → %d, %s: %s", e.From, e.To, e.Reason, e.Why)
}

var (
	scaledLine  = regexp.MustCompile(`msg=scaled function=(\S+) from=(\d+) to=(\d+) reason=(\S+) why="(.*)"$`)
	scaledEvent = regexp.MustCompile(`^(\d+) to (\d+) replicas \((\S+)\): (.*)$`)
	wokenLine   = regexp.MustCompile(`msg=woken function=(\S+) replicas=(\d+) `)
	wokenEvent  = regexp.MustCompile(`^scaled from zero: (\d+) replicas requested$`)
	loadReason  = regexp.MustCompile(`^(\S+) (.+) \(60s average (\S+), 6s average (\S+)\), target (\S+) per replica(?:, plus \S+ replicas for running and waiting requests \(60s average (\S+), 6s average (\S+)\))?: (\d+) wanted \(min (\d+), max (\d+)\), (\d+) started(, panic mode)?(?:, \d+ async calls ready to run)?(; keeps .+ because they were in use .+)?(?:; (?:keeps|scales up to) .+)?$`)
)

// firstRequest is the reason in the record of a change from zero that a gateway made for a
// first request. Its Why is empty.
const firstRequest = "first call"

// recordsFromLogs returns the changes of the function that the instances have
// logged.
func (f *function) recordsFromLogs(t *testing.T) (all []scalingRecord, withoutDetails int) {
	t.Helper()
	name := f.name + "." + f.r.namespace
	lines := f.r.logs(t)
	// Each pod's lines are in order; all pods use the same clock.
	slices.SortStableFunc(lines, func(a, b string) int {
		at, _, _ := strings.Cut(a, " ")
		bt, _, _ := strings.Cut(b, " ")
		return strings.Compare(at, bt)
	})
	for _, line := range lines {
		if m := scaledLine.FindStringSubmatch(line); m != nil && m[1] == name {
			all = append(all, scalingRecord{integer(t, m[2]), integer(t, m[3]), m[4], m[5]})
		}
		if m := wokenLine.FindStringSubmatch(line); m != nil && m[1] == name {
			all = append(all, scalingRecord{0, integer(t, m[2]), firstRequest, ""})
		}
	}
	return all, 0
}

// recordsFromEvents returns the changes that the function's Events report.
// After ten Events with the same reason within ten minutes, Kubernetes' client
// combines further ones into a single Event with a count and the last message.
// withoutDetails counts the changes whose messages are lost that way.
func (f *function) recordsFromEvents(t *testing.T) (all []scalingRecord, withoutDetails int) {
	t.Helper()
	for _, e := range f.events(t) {
		same := e.Count
		if text, combined := strings.CutPrefix(e.Message, "(combined from similar events): "); combined {
			e.Message, same = text, 1
			withoutDetails += e.Count - 1
		}
		var one scalingRecord
		if m := scaledEvent.FindStringSubmatch(e.Message); m != nil {
			one = scalingRecord{integer(t, m[1]), integer(t, m[2]), m[3], m[4]}
		} else if m := wokenEvent.FindStringSubmatch(e.Message); e.Reason == "Woken" && m != nil {
			one = scalingRecord{0, integer(t, m[1]), firstRequest, ""}
		} else {
			continue
		}
		all = append(all, slices.Repeat([]scalingRecord{one}, same)...)
	}
	return all, withoutDetails
}

func integer(t *testing.T, text string) int {
	t.Helper()
	n, err := strconv.Atoi(text)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// recordedWrites returns weir's changes of the function's replicas since an
// audit position. It fails the test unless the logs and the Events report
// exactly these changes.
func (f *function) recordedWrites(t *testing.T, since int64, replicas int) []scalingRecord {
	t.Helper()
	var made []scalingRecord
	for _, w := range f.replicaWrites(t, since, replicas) {
		if w.Done && w.New != w.Old && w.byWeir() {
			made = append(made, scalingRecord{From: w.Old, To: w.New})
		}
	}
	f.matchRecords(t, "the logs", made, f.recordsFromLogs)
	f.matchRecords(t, "Events", made, f.recordsFromEvents)
	return made
}

// matchRecords finds the record of each change in made, and copies its reason.
func (f *function) matchRecords(t *testing.T, source string, made []scalingRecord, read func(*testing.T) ([]scalingRecord, int)) {
	t.Helper()
	var left []scalingRecord
	withoutDetails := 0
	eventually(t, "all changes of "+f.name+" are in "+source, func() error {
		if left, withoutDetails = read(t); len(left)+withoutDetails < len(made) {
			return fmt.Errorf("%d changes made, %d reported with and %d without details: %v, %v", len(made), len(left), withoutDetails, made, left)
		}
		return nil
	})
	for i, m := range made {
		// Records of the same second may be in any order.
		j := slices.IndexFunc(left, func(e scalingRecord) bool { return e.From == m.From && e.To == m.To })
		switch {
		case j >= 0:
			made[i].Reason, made[i].Why = left[j].Reason, left[j].Why
			left = slices.Delete(left, j, j+1)
		case withoutDetails > 0:
			withoutDetails--
		default:
			t.Errorf("%s: the change %d → %d is missing in %s", f.name, m.From, m.To, source)
		}
	}
	woken := slices.ContainsFunc(made, func(e scalingRecord) bool { return e.From == 0 })
	for _, e := range left {
		// If both instances of weir get a first request at once, both report a wake-up, but
		// only one writes.
		if e.Reason != firstRequest || !woken {
			t.Errorf("%s: %s report a change that was not made: %v", f.name, source, e)
		}
	}
	if withoutDetails > 0 {
		t.Errorf("%s: %s report %d changes that were not made", f.name, source, withoutDetails)
	}
}

// numbers are the numbers in the reason of a change because of load. The averages include the
// load of the replicas that are needed for running and waiting requests.
type numbers struct {
	load, stable, panicLoad, target float64
	wanted, min, max, started       int
	panicking                       bool
	// keepsReplicas: some stay only because a new one would take long to start.
	keepsReplicas bool
}

func (e scalingRecord) numbers(t *testing.T) numbers {
	t.Helper()
	m := loadReason.FindStringSubmatch(e.Why)
	if m == nil {
		t.Fatalf("no numbers in %v", e)
	}
	float := func(text string) float64 {
		if text == "" {
			return 0
		}
		v, err := strconv.ParseFloat(text, 64)
		if err != nil {
			t.Fatalf("%v: %v", e, err)
		}
		return v
	}
	target := float(m[5])
	return numbers{
		load: float(m[1]), stable: float(m[3]) + target*float(m[6]), panicLoad: float(m[4]) + target*float(m[7]), target: target,
		wanted: integer(t, m[8]), min: integer(t, m[9]), max: integer(t, m[10]), started: integer(t, m[11]),
		panicking: m[12] != "", keepsReplicas: m[13] != "",
	}
}

// checkFormula returns an error if a change does not follow from its numbers by
// the formula of docs/guides/scaling.md.
func (e scalingRecord) checkFormula(n numbers) error {
	load := n.stable
	if n.panicking {
		load = max(load, n.panicLoad)
	}
	// The reason has four significant digits.
	const rounded = 1e-3
	replicas := func(load float64) int {
		r := int(math.Ceil(load / n.target))
		if e.To < e.From {
			r = max(r, min(n.started/2, e.From)) // one decision removes at most half of the started pods
		}
		return min(max(r, n.min), n.max)
	}
	switch low, high := replicas(load*(1-rounded)), replicas(load*(1+rounded)); {
	case e.To < low || e.To > high && !(n.keepsReplicas && e.To < e.From):
		return fmt.Errorf("%v: the result of the formula is %d to %d", e, low, high)
	case n.wanted != e.To:
		return fmt.Errorf("%v: the reason contains %d wanted", e, n.wanted)
	case n.panicking && e.To < e.From:
		return fmt.Errorf("%v: replicas removed in panic mode", e)
	}
	return nil
}

// do sends one request on a new connection.
func do(t *testing.T, method, url string, body io.Reader) (*http.Response, string) {
	t.Helper()
	resp, text, err := tryDo(method, url, body)
	if err != nil {
		t.Fatal(err)
	}
	return resp, text
}

var onceClient = &http.Client{Timeout: waitTimeout, Transport: &http.Transport{DisableKeepAlives: true}}

func tryDo(method, url string, body io.Reader) (*http.Response, string, error) {
	req, err := http.NewRequest(method, url, body)
	if err != nil {
		return nil, "", err
	}
	resp, err := onceClient.Do(req)
	if err != nil {
		return nil, "", err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	return resp, string(text), err
}
