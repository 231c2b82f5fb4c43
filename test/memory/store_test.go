package memory_test

import (
	"bufio"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/storage"
	"github.com/weir-run/weir/test/support/programtest"
)

// failRecords leaves dead letters with bodies, and lists them while they are added.
func failRecords(r *rig, name string, random *rand.Rand) {
	size := between(random, 1, 300)
	r.readUntilReleased(name, 4, func() string { return "/system/dead-letters?limit=1000&function=" + name })
	r.repeat(2*size, 16, func() { r.submit(name, "status=402", size, 100, "") })
}

// readResults stores large results, and reads them by their IDs and in pages. Some clients read no response before the release.
func readResults(r *rig, name string, random *rand.Rand) {
	size := between(random, 60, 1000)
	r.repeat(2*size, 8, func() { r.submit(name, "", 100, size, "") })
	paths := r.pathsOfCalls(name)
	if len(paths) == 0 {
		return
	}
	anyCall := func() string { return paths[rand.IntN(len(paths))] }
	r.readUntilReleased(name, 32, anyCall)
	r.readUntilReleased(name, 4, func() string { return "/system/async-results?after=0&function=" + name })
	for range overload * r.limit / size / 4 {
		conn := r.dial(name)
		if conn == nil {
			return
		}
		fmt.Fprintf(conn, "GET %s HTTP/1.1\r\nHost: localhost\r\n\r\n", anyCall())
		r.clients.Go(func() {
			defer conn.Close()
			<-r.released
			if response, err := http.ReadResponse(bufio.NewReader(conn), nil); err == nil { // weir may close an idle connection
				r.count(name, outcomeOfRead(response))
			}
		})
	}
}

// readUntilReleased starts clients that each get one path after the other.
func (r *rig) readUntilReleased(load string, clients int, path func() string) {
	for range clients {
		r.clients.Go(func() {
			for !r.Exited() {
				if response, err := r.client.Get(r.adminURL() + path()); err == nil {
					r.count(load, outcomeOfRead(response))
				}
				select {
				case <-r.released:
					return
				case <-time.After(200 * time.Millisecond):
				}
			}
		})
	}
}

func outcomeOfRead(response *http.Response) string {
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return outcomeOf(response, 0)
	}
	if _, err := io.Copy(io.Discard, response.Body); err != nil {
		return "incomplete"
	}
	return "ok"
}

// In a mix, the other loads may leave these no room to store much.
//
//test:idle
func TestReadersDoNotKillWeir(t *testing.T) {
	r := newRig(t, 128, "embedded", "failures", "readers")
	random := rand.New(rand.NewPCG(1, 1))
	failRecords(r, "failures", random)
	readResults(r, "readers", random)
	r.get(r.URL + "/function/readers")
	r.finish()
}

// Each retry of a callback reads two old blocks of the store, while the results fill new ones.
//
//test:idle
func TestLargeResultsForAReceiverThatIsDownDoNotKillWeir(t *testing.T) {
	const calls, size = 150, 1_000_000
	r := newRig(t, 128, "embedded", "large")
	receiver := "http://" + programtest.FreeAddr(t)
	for range calls {
		r.submit("large", "", 100, size, receiver)
	}
	r.await("all calls have ended", func() bool {
		var backlog queue.BacklogSnapshot
		err := json.Unmarshal([]byte(r.get(r.adminURL()+"/system/async-backlog?function=large")), &backlog)
		return err == nil && backlog.Calls == 0
	})
	r.checkAlive()
}

// addDeadLetters stores dead letters for a function past weir, which is much faster than calls that fail.
func (r *rig) addDeadLetters(function string, n int) {
	conn, err := nats.Connect(r.natsAddress)
	if err != nil {
		r.t.Fatal(err)
	}
	defer conn.Close()
	for i := range n {
		id := storage.ID{Seq: uint64(i + 1)}
		binary.BigEndian.PutUint64(id.Nonce[:], rand.Uint64())
		subject := "weir.d.call/default/" + function + "." + id.String()
		if i%1000 == 999 {
			_, err = conn.Request(subject, zeros[:600], patience)
		} else {
			err = conn.Publish(subject, zeros[:600])
		}
		if err != nil {
			r.t.Fatal(err)
		}
	}
}

// The store's index has room for about 116,000 dead letters, and beside them for 6,000 parked calls.
//
//test:idle
func TestFailingRecordsDoNotKillWeir(t *testing.T) {
	const earlier, records = 113_000, 13_000
	r := newRig(t, 128, "listening", "failing", "other")
	r.addDeadLetters("failing", earlier)
	r.await("weir has counted them", func() bool { return strings.Contains(r.status("failing"), fmt.Sprint(earlier, " dead")) })
	var left atomic.Int64
	left.Store(records)
	var clients sync.WaitGroup
	for range 16 {
		clients.Go(func() {
			for left.Add(-1) >= 0 && !r.Exited() {
				r.submit("failing", "status=402", 60, 0, "")
			}
		})
	}
	clients.Wait()
	r.await("the status says what to delete or raise", func() bool {
		text := r.get(r.adminURL() + "/system/async-store")
		return strings.Contains(text, "weir calls delete --all failing, or give") && strings.Contains(text, queue.NoticeManyRetries)
	})
	id := r.submit("other", "", 60, 100, r.backend)
	r.awaitLedger("another function's call has run", func() bool { return r.callbacks[id] == 100 })

	var backlog queue.BacklogSnapshot
	r.await("each accepted call is queued or a dead letter", func() bool {
		if err := json.Unmarshal([]byte(r.get(r.adminURL()+"/system/async-backlog?function=failing")), &backlog); err != nil {
			t.Fatal(err)
		}
		return backlog.Calls+backlog.DeadLetters == earlier+len(r.pathsOfCalls("failing"))
	})
	t.Logf("%+v", backlog)
	request, _ := http.NewRequest(http.MethodDelete, fmt.Sprintf("%s/system/dead-letters?function=failing&through=%d", r.adminURL(), backlog.LastDeadLetter), nil)
	response, err := r.client.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	r.count("failing", outcomeOfRead(response))
	r.finish()
}
