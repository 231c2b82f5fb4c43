package main_test

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/scale/queue/storage"
	"github.com/weir-run/weir/test/support/programtest"
)

// loopDisk is a file system in an image.
type loopDisk struct {
	t          *testing.T
	image, dir string
}

func newLoopDisk(t *testing.T, fileSystem string) *loopDisk {
	return mountNewDisk(t, fileSystem, t.TempDir(), `truncate -s 2G "$1" && mkfs.$0 -q "$1" && mount -o loop "$1" "$2"`)
}

// newThinDisk returns a disk whose image lies in a small pool.
func newThinDisk(t *testing.T) *loopDisk {
	pool := t.TempDir()
	t.Cleanup(func() { _ = unix.Unmount(pool, unix.MNT_DETACH) })
	return mountNewDisk(t, "ext4", pool, `mount -t tmpfs -o size=260m pool "${1%/*}" && truncate -s 256M "$1" &&
		mkfs.$0 -q -b 4096 -e continue -E lazy_itable_init=0 "$1" && fallocate -l 256M "$1" && mount -o loop "$1" "$2"`)
}

// mountNewDisk runs a script that gets the file system, the image and the mount point.
func mountNewDisk(t *testing.T, fileSystem, imageDir, script string) *loopDisk {
	if _, err := exec.LookPath("mkfs." + fileSystem); err != nil || os.Getuid() != 0 {
		t.Skipf("needs root and mkfs.%s", fileSystem)
	}
	d := &loopDisk{t: t, image: filepath.Join(imageDir, "image"), dir: t.TempDir()}
	if out, err := exec.Command("sh", "-c", script, fileSystem, d.image, d.dir).CombinedOutput(); err != nil {
		t.Skipf("cannot mount %s: %v: %s", fileSystem, err, out)
	}
	t.Cleanup(func() { _ = unix.Unmount(d.dir, unix.MNT_DETACH) })
	return d
}

// cutPower makes the file system drop what it has not written, as xfstests does. With journal, the latest changes of names
// survive without the data that belong to them.
func (d *loopDisk) cutPower(journal bool) {
	const shutDown, flushJournal, flushNothing = 0x8004587d, 1, 2 // EXT4_IOC_SHUTDOWN and XFS_IOC_GOINGDOWN
	mode := flushNothing
	if journal {
		mode = flushJournal
	}
	root, err := os.Open(d.dir)
	if err != nil {
		d.t.Fatal(err)
	}
	defer root.Close()
	if err := unix.IoctlSetPointerInt(int(root.Fd()), shutDown, mode); err != nil {
		d.t.Fatal(err)
	}
}

// failAppends takes the sectors that the queue's last block will grow into from a thin disk, and fills its pool. Linux then keeps
// what it cannot write in its cache. A failed write of other sectors could make the file system read-only.
func (d *loopDisk) failAppends() (end func()) {
	d.run(`set -e; block=$(ls -v "$1"/data/jetstream/*/streams/*-queue/msgs/*.blk | tail -n 1)
		fallocate --keep-size --length 8MiB "$block"; sync -f "$1"
		filefrag -v -b4096 "$block" | grep unwritten | tr .: ' ' | while read -r _ _ _ first _ length _; do
			fallocate --punch-hole --offset $((first * 4096)) --length $((length * 4096)) "$0"
		done
		! cat /dev/zero >"$0.ballast"`)
	return func() { d.run(`rm "$0.ballast"`) }
}

func (d *loopDisk) run(script string) []byte {
	out, err := exec.Command("sh", "-c", script, d.image, d.dir).CombinedOutput()
	if err != nil {
		d.t.Fatalf("%s: %v: %s", script, err, out)
	}
	return out
}

// mountAgain must not get the old file system back, which lives on in the mount namespaces that other tests have made meanwhile.
// Removing the mount point detaches it there too.
func (d *loopDisk) mountAgain() {
	d.run(`umount "$1" && rmdir "$1" && mkdir "$1"`)
	programtest.Eventually(d.t, "the loop device is released", func() bool { return len(d.run(`losetup --associated "$0"`)) == 0 })
	d.run(`mount -o loop "$0" "$1"`)
}

// acceptedCall is a call that has got its 202.
type acceptedCall struct {
	id, path, body, callback string
}

// mixedLoad submits calls until weir fails. Large ones fill blocks, in which those for the function "later" remain, so
// that the server compacts them.
type mixedLoad struct {
	p        *program
	receiver string
	clients  sync.WaitGroup

	mu       sync.Mutex
	accepted []acceptedCall
}

func (l *mixedLoad) count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.accepted)
}

func (l *mixedLoad) start(round int) {
	for client := range 16 {
		random := rand.New(rand.NewPCG(uint64(round), uint64(client)))
		l.clients.Go(func() {
			for l.submit(random) {
			}
		})
	}
}

// runUntil starts the clients, and returns when weir has accepted so many more calls.
func (l *mixedLoad) runUntil(round, calls int) {
	l.p.waitStore()
	enough := l.count() + calls
	l.start(round)
	l.p.Until("enough calls are accepted", func() bool { return l.count() >= enough })
}

func (l *mixedLoad) submit(random *rand.Rand) (accepted bool) {
	call := acceptedCall{path: "echo", body: fmt.Sprint(random.Uint64())}
	var headers []string
	switch random.IntN(8) {
	case 0:
		call.path = "later"
	case 1:
		call.path = "echo?status=400"
	case 2:
		call.callback = l.receiver
		headers = append(headers, "X-Callback-Url: "+call.callback)
	case 3:
		call.path = "echo?size=100000"
		call.body += strings.Repeat("x", 200<<10)
	case 4:
		headers = append(headers, "Idempotency-Key: "+call.body)
	}
	call.id, _, _ = l.p.submit(http.MethodPost, call.path, call.body, headers...)
	if call.id == "" {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.accepted = append(l.accepted, call)
	return true
}

//test:slow
func TestPowerCutsLoseNothing(t *testing.T) {
	t.Parallel()
	for _, fileSystem := range []string{"ext4", "xfs"} {
		t.Run(fileSystem, func(t *testing.T) { testFaults(t, newLoopDisk(t, fileSystem), cutPowerRepeatedly) })
	}
	t.Run("after failed writes", func(t *testing.T) { testFaults(t, newThinDisk(t), failWritesAndCutPower) })
}

func cutPowerRepeatedly(p *program, disk *loopDisk, load *mixedLoad) {
	for round := range programtest.Rounds(1, 3, 20) {
		p.Launch().Ready()
		load.runUntil(round, 500+50*round)
		disk.cutPower(round%2 == 0)
		p.Kill()
		load.clients.Wait()
		disk.mountAgain()
	}
}

// failWritesAndCutPower lets weir recover by itself, and then by a restart. Neither may leave a hole in a file.
func failWritesAndCutPower(p *program, disk *loopDisk, load *mixedLoad) {
	p.Launch().Ready()
	for round, restarts := range []bool{false, true} {
		p.waitStore()
		p.submitAccepted("later", "before the fault")
		endFault := disk.failAppends()
		load.start(2 * round)
		p.WaitLog("Critical write error")
		if restarts {
			p.Kill()
			endFault()
			load.clients.Wait()
			p.Launch().Ready()
		} else {
			endFault()
			p.WaitLog("the store of calls can write again")
		}
		load.runUntil(2*round+1, 100)
		p.Kill()
		load.clients.Wait()
		disk.run(`sync -f "$1" || true`) // the damage that follows can then only be that of the failed writes
		disk.cutPower(true)
		disk.mountAgain()
		p.Launch().Ready()
		p.waitStore()
		if strings.Contains(p.Log.String(), "is damaged") {
			p.t.Errorf("weir has appended to a file that was not on the disk; restarted: %v", restarts)
		}
	}
	p.Kill()
}

// testFaults checks that all calls end which weir has accepted during the faults.
func testFaults(t *testing.T, disk *loopDisk, faults func(*program, *loopDisk, *mixedLoad)) {
	var received sync.Map
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		received.Store(r.Header.Get("X-Call-Id"), true)
	}))
	defer receiver.Close()
	requests := newRequestLog(t)
	stack := func(paused bool) string {
		return "functions:\n" + loggingFunction(t, "echo", requests, nil, nil) +
			loggingFunction(t, "later", requests, nil, []string{fmt.Sprintf(`weir/stopped: "%v"`, paused)})
	}
	p := newLocal(t, stack(true), "WEIR_DATA_DIR="+filepath.Join(disk.dir, "data"), "WEIR_CALLBACK_ALLOW=127.0.0.1")
	load := &mixedLoad{p: p, receiver: receiver.URL}
	faults(p, disk, load)

	p.Write("stack.yaml", stack(false))
	p.Launch().Ready()
	p.waitStore()
	for _, sent := range load.accepted {
		call := p.waitAllEnded([]string{sent.id})[sent.id]
		if strings.Contains(sent.path, "status=400") {
			if r := p.get("/system/dead-letters/" + sent.id); r.StatusCode != http.StatusOK {
				t.Fatalf("%s lacks its dead letter: %s", sent.id, r.Status)
			}
		} else if call.State != storage.StateSucceeded || len(call.Result.Body) == 0 {
			t.Fatalf("%s lacks its result: %s %s", sent.id, call.State, call.Reason)
		}
		if sent.callback != "" {
			p.Until("the callback of "+sent.id+" arrives", func() bool { _, ok := received.Load(callIDOf(sent.id)); return ok })
		}
	}
	t.Logf("%d calls", len(load.accepted))
	p.stopGracefully()
}
