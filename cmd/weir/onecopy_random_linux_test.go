package main_test

import (
	"cmp"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/programtest"
)

// TestOneCopyLosesNoWrite: while clients write, each round edits the stack file, and then ends a process. No acknowledged
// write is lost, two copies never run, and the function always recovers. Only the kill of a server or of its fwatchdog
// may lose what that server holds in memory. This runs other schedules:
//
//	ONE_COPY_SEEDS="$(seq 20)" go test ./cmd/weir -run TestOneCopyLosesNoWrite -parallel 2
//
//test:slow
func TestOneCopyLosesNoWrite(t *testing.T) {
	t.Parallel()
	seeds := "1"
	if programtest.Soak {
		seeds += " 2 3 4"
	}
	for text := range strings.FieldsSeq(cmp.Or(os.Getenv("ONE_COPY_SEEDS"), seeds)) {
		seed, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			t.Fatalf("ONE_COPY_SEEDS: %v", err)
		}
		t.Run("seed "+text, func(t *testing.T) {
			t.Parallel()
			k := startKeeper(t)
			stopWriters := k.startWriters()
			defer stopWriters()
			k.awaitWrites()
			for _, round := range keeperSchedule(seed, programtest.Rounds(3, 6, 60)) {
				t.Log(round)
				k.play(round)
				k.checkOneCopy()
			}
			stopWriters()
			k.FinalLog()
			k.checkOneCopy()
			k.checkWrites()
		})
	}
}

// The edits of the stack file.
const (
	noEdit         = "no edit"
	newVersion     = "a new version"
	slowVersion    = "a version that starts and saves slowly"
	brokenVersion  = "a version that exits"
	missingProgram = "a version without its program"
	invalidStack   = "an invalid stack file"
)

// The ways to end a process.
const (
	noKill        = "no kill"
	stopWeir      = "stop weir"
	killWeir      = "kill weir"
	killFwatchdog = "kill fwatchdog"
	killServer    = "kill the server"
)

type keeperRound struct {
	edit, kill string
	// after is the event of the ledger for which the kill waits: the old version's save, the new one's start, or none.
	after string
}

func (r keeperRound) String() string {
	return fmt.Sprintf("%s; %s after the %s", r.edit, r.kill, cmp.Or(r.after, "reload"))
}

// keeperSchedule returns n rounds. It uses every edit and every kill before it repeats one.
func keeperSchedule(seed uint64, n int) []keeperRound {
	random := rand.New(rand.NewPCG(seed, 0))
	deal := func(deck ...string) (cards []string) {
		for len(cards) < n {
			random.Shuffle(len(deck), func(i, j int) { deck[i], deck[j] = deck[j], deck[i] })
			cards = append(cards, deck...)
		}
		return cards
	}
	edits := deal(noEdit, newVersion, slowVersion, brokenVersion, missingProgram, invalidStack)
	kills := deal(noKill, stopWeir, killWeir, killFwatchdog, killServer)
	rounds := make([]keeperRound, n)
	for i := range rounds {
		events := []string{""}
		switch edits[i] {
		case newVersion, slowVersion, brokenVersion:
			events = []string{"", "save", "start"}
		case missingProgram:
			events = []string{"", "save"}
		}
		rounds[i] = keeperRound{edit: edits[i], kill: kills[i], after: events[random.IntN(len(events))]}
	}
	return rounds
}

// keeper is weir with the function f, which runs testdata/keeper.
type keeper struct {
	*program
	server string // the path of that program
	// versions counts all versions. version is the last one that works, and stack is its stack file.
	versions, version int
	stack             string
	// excused are the servers that may have lost their memory, by process ID.
	excused map[int]bool

	mu           sync.Mutex
	acknowledged []keeperWrite
}

type keeperWrite struct {
	line         string
	file         string // in which the line must be at the end
	version, pid int    // of the server that has acknowledged it
}

// keeperEvent is a line of the ledger.
type keeperEvent struct {
	name                       string
	version, server, fwatchdog int
}

func startKeeper(t *testing.T) *keeper {
	// The address stays the same, so that the clients find the next weir.
	listen := fmt.Sprint("WEIR_LISTEN=127.0.0.1:", programtest.FreePort(t))
	k := &keeper{program: newLocal(t, "", listen), server: programtest.Build(t, "cmd/weir/testdata/keeper"), excused: map[int]bool{}}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the ledger (event, version, server, fwatchdog):\n%s", programtest.Clip(k.read("ledger")))
		}
	})
	k.edit(newVersion)
	k.Launch().Ready()
	return k
}

// edit writes the stack file.
func (k *keeper) edit(edit string) {
	k.versions++
	stack := func(command string) string {
		return fmt.Sprintf("functions: {f: {fprocess: %s -version %d, environment: {mode: http}}}\n", command, k.versions)
	}
	works := func(command string) {
		k.version = k.versions
		k.stack = stack(command)
		k.Write("stack.yaml", k.stack)
	}
	switch edit {
	case newVersion:
		works(k.server)
	case slowVersion:
		works(k.server + " -delay 1s")
	case brokenVersion:
		k.Write("stack.yaml", stack(k.server+" -broken"))
	case missingProgram:
		k.Write("stack.yaml", stack("missing-program"))
	case invalidStack:
		k.Write("stack.yaml", "functions: [\n")
	}
}

// play returns when the function has recovered from a round. After a bad edit, that is with the last version that works.
func (k *keeper) play(round keeperRound) {
	before := len(k.ledger())
	k.edit(round.edit)
	if round.edit != noEdit {
		k.reload()
	}
	if round.after != "" {
		k.Until("the ledger has the "+round.after, func() bool {
			return slices.ContainsFunc(k.ledger()[before:], func(e keeperEvent) bool { return e.name == round.after })
		})
	}
	events := k.ledger()
	last := events[len(events)-1]
	switch round.kill {
	case stopWeir:
		k.FinalLog()
		k.restart()
	case killWeir:
		k.Kill()
		k.restart()
	case killFwatchdog:
		k.killProcess(last.fwatchdog, last.server)
	case killServer:
		k.killProcess(last.server, last.server)
	}
	k.awaitWrites()
}

func (k *keeper) reload() {
	count := func() int {
		log := k.Log.String()
		return strings.Count(log, "stack reloaded") + strings.Count(log, "stack not reloaded")
	}
	before := count()
	k.Signal(syscall.SIGHUP)
	k.Until("weir has read the stack file", func() bool { return count() > before })
}

// restart undoes a bad edit first, because a new weir knows no other version.
func (k *keeper) restart() {
	k.Write("stack.yaml", k.stack)
	k.Launch().Ready()
}

// killProcess kills a process that weir has started, unless it has ended. That may cost server its memory.
func (k *keeper) killProcess(pid, server int) {
	for _, process := range programtest.Descendants(k.Pid()) {
		if process.Pid == pid {
			k.excused[server] = true
			process.Kill()
		}
	}
}

// startWriters starts clients that write until stop is called.
func (k *keeper) startWriters() (stop func()) {
	url := k.URL + "/function/f"
	done := make(chan struct{})
	var writers sync.WaitGroup
	write := func(client int, path, file string) {
		for i := 0; ; i++ {
			select {
			case <-done:
				return
			case <-time.After(10 * time.Millisecond):
				k.post(url+path, keeperWrite{line: fmt.Sprintln(client, i), file: file})
			}
		}
	}
	for client := range 2 {
		writers.Go(func() { write(client, "/write", "written") })
		writers.Go(func() { write(client, "/hold", "saved") })
	}
	return sync.OnceFunc(func() {
		close(done)
		writers.Wait()
	})
}

// post sends a write, and records it if it is acknowledged.
func (k *keeper) post(url string, w keeperWrite) {
	response, err := client.Post(url, "text/plain", strings.NewReader(w.line))
	if err != nil {
		return
	}
	defer func() { _ = response.Body.Close() }()
	text, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != http.StatusOK {
		return
	}
	if _, err := fmt.Sscan(string(text), &w.version, &w.pid); err != nil {
		k.t.Errorf("status 200 with %q is not from the server", text)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.acknowledged = append(k.acknowledged, w)
}

func (k *keeper) writes() []keeperWrite {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.acknowledged
}

// awaitWrites waits until a server of the last working version holds new writes in its memory.
func (k *keeper) awaitWrites() {
	before := len(k.writes())
	k.Until(fmt.Sprint("version ", k.version, " acknowledges writes"), func() bool {
		held := 0
		for _, w := range k.writes()[before:] {
			if w.version == k.version && w.file == "saved" && !k.excused[w.pid] {
				held++
			}
		}
		return held >= 10
	})
}

func (k *keeper) read(name string) string {
	text, _ := os.ReadFile(filepath.Join(k.Dir, name))
	return string(text)
}

func (k *keeper) ledger() (events []keeperEvent) {
	for line := range strings.Lines(k.read("ledger")) {
		var e keeperEvent
		if _, err := fmt.Sscanf(line, "%s %d %d %d\n", &e.name, &e.version, &e.server, &e.fwatchdog); err == nil {
			events = append(events, e)
		}
	}
	return events
}

func (k *keeper) checkOneCopy() {
	for _, e := range k.ledger() {
		if e.name == "overlap" {
			k.t.Fatalf("server %d of version %d has started beside another copy", e.server, e.version)
		}
	}
}

// checkWrites is called when all servers have ended.
func (k *keeper) checkWrites() {
	kept := map[string]bool{}
	for _, file := range []string{"written", "saved"} {
		for line := range strings.Lines(k.read(file)) {
			kept[file+line] = true
		}
	}
	lost := map[string]int{}
	for _, w := range k.writes() {
		excused := w.file == "saved" && k.excused[w.pid]
		if !kept[w.file+w.line] && !excused {
			lost[fmt.Sprintf("%q, from server %d of version %d", w.file, w.pid, w.version)]++
		}
	}
	for where, n := range lost {
		k.t.Errorf("%d acknowledged writes are missing in %s", n, where)
	}
	k.t.Logf("%d writes were acknowledged", len(k.writes()))
}
