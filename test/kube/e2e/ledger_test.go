package e2e

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

const (
	ledgerWakeUps = 20
	// ledgerStopTime is about how long an injected pod needs to stop: the sidecar's drain, and the exit.
	ledgerStopTime = 6500 * time.Millisecond
	// After a pod has become ready, the kubelet waits up to two seconds for its containers' status before it acts on
	// the pod again. If the pod is deleted meanwhile, its successor starts before it is told to stop, with or without weir.
	kubeletSyncDelay = 3 * time.Second
)

// A database stores the entries of a ledger. Each call uses a new connection, and is not repeated.
type database struct {
	manifest string
	prepare  func(ctx context.Context, address string) error
	write    func(ctx context.Context, address, entry string) error
	read     func(ctx context.Context, address string) (entries string, err error)
}

// Three databases on claims are woken at random moments of their scale-down, sometimes while weir is
// killed. No two pods use a volume at once, and every acknowledged write is there at the end. When others
// replace their pods, they lose no more than without weir.
func TestLedger(t *testing.T) {
	c := requireNode(t)
	c.importPrograms(t)
	seed, err := strconv.ParseUint(os.Getenv(envSeed), 10, 64)
	if err != nil {
		seed = rand.Uint64()
	}
	t.Logf("%s=%d", envSeed, seed)
	r := &release{c: c, namespace: c.namespace(t, "ledger")}
	r.podLogs = followPodLogs(c, r.namespace)
	t.Cleanup(func() { c.helm(t, "uninstall", "weir", "-n", r.namespace) })
	r.saveAllLogsOnFailure(t)
	r.helm(t, "install", "services.enabled=true")
	k := &weirKiller{r: r}
	woken, replaced := map[string]func(*testing.T){}, map[string]func(*testing.T){}
	for i, d := range []database{postgresDatabase(t), redisDatabase, sqliteDatabase} {
		woken[d.manifest] = func(t *testing.T) { testLedger(t, r, d, k, rand.New(rand.NewPCG(seed, uint64(i)))) }
		replaced[d.manifest] = func(t *testing.T) { testReplacedPods(t, r, d) }
	}
	t.Run("replaced", func(t *testing.T) { together(t, replaced) })
	t.Run("woken", func(t *testing.T) { together(t, woken) })
}

// replacements are the ways in which others than weir replace a pod. None of them waits for the old one.
var replacements = []func(t *testing.T, a *app, old string){
	func(t *testing.T, a *app, old string) { a.r.evict(t, old) },
	func(t *testing.T, a *app, old string) { a.k(t, "delete", "pod", old, "--wait=false") },
	func(t *testing.T, a *app, old string) { // as a GitOps tool does after a scale-down
		a.scale(t, 0)
		eventually(t, old+" is told to stop", func() error {
			pods, err := a.pods()
			if slices.ContainsFunc(pods, func(p pod) bool { return p.Metadata.Name == old && p.Metadata.DeletionTimestamp == nil }) {
				return errors.New("it is not")
			}
			return err
		})
		a.scale(t, 1)
	},
}

func testReplacedPods(t *testing.T, r *release, d database) {
	var with, without struct{ acknowledged, lost int }
	together(t, map[string]func(*testing.T){
		"injected": func(t *testing.T) { with.acknowledged, with.lost = replacePods(t, r, d, d.manifest+"-injected", true) },
		"plain": func(t *testing.T) {
			without.acknowledged, without.lost = replacePods(t, r, d, d.manifest+"-plain", false)
		},
	})
	result := fmt.Sprintf("%d of %d acknowledged writes lost; without weir, %d of %d", with.lost, with.acknowledged, without.lost, without.acknowledged)
	if with.lost > without.lost {
		t.Error(result)
	}
	measured.add(d.manifest+": pods evicted, deleted, and scaled from outside", result, "no more than without weir")
}

// replacePods writes to a new database during all replacements, and counts the writes.
func replacePods(t *testing.T, r *release, d database, name string, inject bool) (acknowledged, lost int) {
	r.volume(t, name)
	a := ordinaryProgram{manifest: d.manifest}.start(t, r, name)
	if inject {
		a.inject(t, "--zero-after=1h")
	}
	a.scale(t, 1)
	current := a.onlyPod(t)
	// A connection to a pod that is gone may never get an answer.
	l := &ledger{database: d, address: a.service, timeout: 10 * time.Second}
	eventually(t, "the database is prepared", func() error { return l.untilTimeout(t, d.prepare) })
	for _, replace := range slices.Repeat(replacements, shortOrLong(1, 4)) {
		old := current
		current = l.writeUntilNewPod(t, a, old, func() {
			time.Sleep(kubeletSyncDelay)
			replace(t, a, old.Metadata.Name)
			a.waitUntilGone(t, old)
		})
	}
	// A new pod has only what is on the volume.
	a.scale(t, 0)
	a.waitUntilGone(t, current)
	a.scale(t, 1)
	a.successor(t, current)
	return len(l.acknowledged), len(l.lost(t))
}

func testLedger(t *testing.T, r *release, d database, k *weirKiller, random *rand.Rand) {
	r.volume(t, d.manifest)
	a := ordinaryProgram{manifest: d.manifest}.start(t, r, d.manifest)
	a.inject(t, "--zero-after=1s")
	stops := a.expectOnePodAtATime(t)
	l := &ledger{database: d, address: a.service, timeout: waitTimeout}
	eventually(t, "the first call has woken the database", func() error { return l.untilTimeout(t, d.prepare) })

	rounds := random.Perm(ledgerWakeUps)
	kills := map[int]func(*testing.T){rounds[0]: k.killLeader, rounds[1]: k.killAll}
	afterItsEnd := rounds[2:5]
	current := l.writeUntilNewPod(t, a, pod{}, func() {})
	for i := range ledgerWakeUps {
		pause, untilKill := time.Duration(random.Int64N(int64(ledgerStopTime))), time.Duration(random.Int64N(int64(time.Second)))
		a.waitForZero(t)
		zero := time.Now()
		if slices.Contains(afterItsEnd, i) {
			a.waitUntilGone(t, current)
		} else {
			time.Sleep(pause)
		}
		t.Logf("wake-up %d begins at %s, %.1f s after the scale-down", i+1, time.Now().UTC().Format("15:04:05.000"), time.Since(zero).Seconds())
		current = l.writeUntilNewPod(t, a, current, func() {
			if kill := kills[i]; kill != nil {
				time.Sleep(untilKill)
				kill(t)
			}
		})
	}

	// A new pod has only what is on the volume.
	a.waitUntilZero(t)
	lost := l.lost(t)
	if len(lost) > 0 {
		t.Errorf("%d of %d acknowledged writes are lost: %v", len(lost), len(l.acknowledged), lost)
	}
	unexplained := slices.DeleteFunc(slices.Clone(l.failed), func(f failedWrite) bool { return k.explains(f) || stops.explains(f) })
	for _, f := range unexplained[:min(10, len(unexplained))] {
		t.Errorf("one of %d writes that failed while weir was running and no pod stopped, sent at %s: %v", len(unexplained), f.from.UTC().Format("15:04:05.000"), f.err)
	}
	measured.add(fmt.Sprintf("%s: %d wake-ups during the scale-down, %d while weir is killed", d.manifest, ledgerWakeUps, len(kills)),
		fmt.Sprintf("%d writes acknowledged, %d lost; %d not acknowledged", len(l.acknowledged), len(lost), len(l.failed)), "0 lost")
}

// A ledger remembers which writes a database has acknowledged.
type ledger struct {
	database
	address string
	timeout time.Duration // of a call

	mu           sync.Mutex
	acknowledged []string
	failed       []failedWrite
}

type failedWrite struct {
	from, to time.Time
	err      error
}

func (l *ledger) untilTimeout(t *testing.T, call func(ctx context.Context, address string) error) error {
	ctx, cancel := context.WithTimeout(t.Context(), l.timeout)
	defer cancel()
	return call(ctx, l.address)
}

// lost returns the acknowledged entries that the database does not have.
func (l *ledger) lost(t *testing.T) []string {
	t.Helper()
	var stored []string
	eventually(t, "the ledger is read", func() error {
		return l.untilTimeout(t, func(ctx context.Context, address string) error {
			text, err := l.read(ctx, address)
			stored = strings.Fields(text)
			return err
		})
	})
	return slices.DeleteFunc(slices.Clone(l.acknowledged), func(entry string) bool { return slices.Contains(stored, entry) })
}

// add writes one new entry.
func (l *ledger) add(t *testing.T) error {
	entry, from := fmt.Sprintf("%s-%08x", time.Now().UTC().Format("150405.000"), rand.Uint32()), time.Now()
	err := l.untilTimeout(t, func(ctx context.Context, address string) error { return l.write(ctx, address, entry) })
	l.mu.Lock()
	defer l.mu.Unlock()
	if err == nil {
		l.acknowledged = append(l.acknowledged, entry)
	} else {
		l.failed = append(l.failed, failedWrite{from, time.Now(), err})
	}
	return err
}

// writeUntilNewPod runs meanwhile, and writes until another pod than old is ready and has acknowledged a write.
// The first writes may still reach the old pod.
func (l *ledger) writeUntilNewPod(t *testing.T, a *app, old pod, meanwhile func()) pod {
	t.Helper()
	defer keepCalling(t, 2, 200*time.Millisecond, func() error {
		_ = l.add(t) // the ledger has the error
		return nil
	})()
	meanwhile()
	current := a.successor(t, old)
	eventually(t, current.Metadata.Name+" acknowledges a write", func() error { return l.add(t) })
	return current
}

// A weirKiller kills instances of weir for tests that run at the same time.
type weirKiller struct {
	r       *release
	mu      sync.Mutex
	outages []kill // from the kill until the nodes know the new instances
}

func (k *weirKiller) killLeader(t *testing.T) { k.kill(t, 1) }
func (k *weirKiller) killAll(t *testing.T)    { k.kill(t, 2) }

// kill sends SIGKILL to n instances, the leader first, and returns when both are ready again.
func (k *weirKiller) kill(t *testing.T, n int) {
	t.Helper()
	k.mu.Lock()
	defer k.mu.Unlock()
	c, namespace := k.r.c, k.r.namespace
	leader, follower := k.r.leaderAndFollower(t)
	victims := []string{leader.name, follower.name}[:n]
	before, err := c.pods(namespace, "app.kubernetes.io/name=weir")
	if err != nil {
		t.Fatal(err)
	}
	restarted := map[string]int{}
	for _, p := range before {
		restarted[p.Metadata.Name] = restarts([]pod{p})
	}
	from := time.Now()
	t.Logf("SIGKILL for %v at %s", victims, from.UTC().Format("15:04:05.000"))
	for _, name := range victims {
		c.podKill(t, namespace, name)
	}
	for _, name := range victims {
		if restarted[name] > 0 { // the kubelet delays every restart but the first
			c.k(t, "-n", namespace, "delete", "pod", name, "--force", "--grace-period=0", "--wait=false")
		}
	}
	eventually(t, "the killed instances are restarted or replaced", func() error {
		pods, err := c.pods(namespace, "app.kubernetes.io/name=weir")
		for _, p := range pods {
			if name := p.Metadata.Name; slices.Contains(victims, name) && restarts([]pod{p}) == restarted[name] {
				return fmt.Errorf("%s is not", name)
			}
		}
		return err
	})
	k.r.leaderAndFollower(t)
	k.outages = append(k.outages, kill{from, time.Now().Add(restartWindow)})
}

// explains reports whether a write may have failed because weir was killed.
func (k *weirKiller) explains(f failedWrite) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.ContainsFunc(k.outages, func(o kill) bool { return f.to.After(o.from) && f.from.Before(o.to) })
}

func output(ctx context.Context, name string, args ...string) (string, error) {
	out, err := exec.CommandContext(ctx, name, args...).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w: %s", name, err, out)
	}
	return string(out), err
}

func postgresDatabase(t *testing.T) database {
	psql := postgresDir(t) + "/bin/psql"
	return database{
		manifest: "ledger-postgres",
		prepare: func(ctx context.Context, address string) error {
			_, err := output(ctx, psql, "-XAtc", "create table if not exists ledger (entry text)", "postgres://postgres@"+address)
			return err
		},
		write: func(ctx context.Context, address, entry string) error {
			return expectOutput(ctx, "INSERT 0 1", psql, "-XAtc", "insert into ledger values ('"+entry+"')", "postgres://postgres@"+address)
		},
		read: func(ctx context.Context, address string) (string, error) {
			return output(ctx, psql, "-XAtc", "select entry from ledger", "postgres://postgres@"+address)
		},
	}
}

var redisDatabase = database{
	manifest: "ledger-redis",
	prepare:  func(ctx context.Context, address string) error { return callRedis(ctx, address, 0) },
	write: func(ctx context.Context, address, entry string) error {
		return expectOutput(ctx, "1", "redis-cli", "-u", "redis://"+address, "sadd", "ledger", entry)
	},
	read: func(ctx context.Context, address string) (string, error) {
		return output(ctx, "redis-cli", "-e", "-u", "redis://"+address, "smembers", "ledger")
	},
}

var sqliteDatabase = database{
	manifest: "ledger-sqlite",
	prepare:  func(ctx context.Context, address string) error { return expectBody(ctx, "http://"+address, "") },
	write: func(_ context.Context, address, entry string) error {
		_, err := textOf(tryDo(http.MethodPost, "http://"+address+"/"+entry, nil))
		return err
	},
	read: func(_ context.Context, address string) (string, error) {
		return textOf(tryDo(http.MethodGet, "http://"+address, nil))
	},
}

// textOf returns the body of a response, or an error if its status is not 200.
func textOf(resp *http.Response, text string, err error) (string, error) {
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %.300q", resp.Status, text)
	}
	return text, err
}

// Adding and removing the sidecar are updates, and the Deployment has the default strategy.
func TestInjectStopsTheOldWriterFirst(t *testing.T) {
	requireNode(t).importPrograms(t)
	r := serviceRelease(t)
	name := r.unused("writer")
	r.volume(t, name)
	a := ordinaryProgram{manifest: "ledger-redis"}.start(t, r, name)
	a.scale(t, 1)
	a.waitForRollout(t)
	a.expectOnePodAtATime(t)
	for _, flag := range []string{"--zero-after=1h", "--remove"} {
		old := a.onlyPod(t)
		a.inject(t, flag)
		a.successor(t, old)
	}
}
