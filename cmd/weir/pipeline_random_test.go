package main_test

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/programtest"
)

// pipelineStoreSize is the smallest store that weir allows.
const pipelineStoreSize = 64 << 20

// TestRandomPipelines: a pipeline without cycles ends although its input has filled the store. Each record reaches
// each of its stages once, and each bad one becomes a dead letter. This runs other pipelines:
//
//	PIPELINE_SEEDS="$(seq 20)" go test ./cmd/weir -run TestRandomPipelines -parallel 2
//
//test:slow
func TestRandomPipelines(t *testing.T) {
	t.Parallel()
	seeds := "56" // has both kinds of link, a fan-out, and responses of 100 KB to requests of 100 bytes
	if programtest.Soak {
		seeds += " 1 2 3 4 5 6 7 8 9 10"
	}
	for text := range strings.FieldsSeq(cmp.Or(os.Getenv("PIPELINE_SEEDS"), seeds)) {
		seed, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			t.Fatalf("PIPELINE_SEEDS: %v", err)
		}
		t.Run(text+"/embedded", func(t *testing.T) {
			t.Parallel()
			runPipeline(t, randomPipeline(seed), 1, "WEIR_DATA_DIR=data")
		})
		t.Run(text+"/nats", func(t *testing.T) {
			t.Parallel()
			runPipeline(t, randomPipeline(seed), 2, "WEIR_NATS_URL="+newNats(t, "single", "").URL)
		})
	}
}

// pipelineStage is a function. Its links are the numbers of later stages.
type pipelineStage struct {
	queues   []int // the handler queues a call for each
	callback int   // gets the response, unless it is 0
	size     int   // of the bodies that it passes on
	slots    int
	workMS   int
}

// visit is the arrival of a record at a stage.
type visit struct {
	stage  int
	record string // its number, and the links that it has taken
	size   int
	state  string // X-Weir-State, which only a callback has
}

// pipeline is a set of stages with its input, and with what must come of it.
type pipeline struct {
	stages        []pipelineStage
	records, size int
	// visits has all visits that must happen. Those that the stage rejects are true.
	visits          map[visit]bool
	bytes, badBytes int
}

// randomPipeline returns a pipeline whose input exceeds the store, and whose dead letters fit into their part of it.
func randomPipeline(seed uint64) *pipeline {
	random := rand.New(rand.NewPCG(seed, 0))
	sizes := []int{100, 20_000, 100_000, 300_000, 900_000}
	for {
		p := &pipeline{stages: make([]pipelineStage, 3+random.IntN(4)), size: sizes[2+random.IntN(3)], visits: map[visit]bool{}}
		for i := range p.stages {
			p.stages[i] = pipelineStage{size: sizes[random.IntN(len(sizes))], slots: 2 << random.IntN(4), workMS: random.IntN(20)}
			if i == 0 {
				continue
			}
			p.link(random, i-1, i)
			if random.IntN(3) == 0 {
				p.link(random, random.IntN(i), i)
			}
		}
		p.records = pipelineStoreSize * 5 / 4 / p.size
		for n := range p.records {
			p.expect(random, visit{record: strconv.Itoa(n), size: p.size})
		}
		if len(p.visits) <= 4000 && p.bytes <= 8*pipelineStoreSize && p.badBytes <= pipelineStoreSize/8 {
			return p
		}
	}
}

func (p *pipeline) link(random *rand.Rand, from, to int) {
	if s := &p.stages[from]; s.callback == 0 && random.IntN(2) == 0 {
		s.callback = to
	} else {
		s.queues = append(s.queues, to)
	}
}

// expect adds a visit, and all that follow from it.
func (p *pipeline) expect(random *rand.Rand, v visit) {
	s, state := p.stages[v.stage], "succeeded"
	p.visits[v] = random.IntN(60) == 0
	p.bytes += v.size
	if p.visits[v] {
		p.badBytes += v.size
		s.queues, state = nil, "failed"
	}
	for i, next := range s.queues {
		p.expect(random, visit{next, fmt.Sprint(v.record, ".", i), s.size, ""})
	}
	if s.callback != 0 {
		p.expect(random, visit{s.callback, v.record + ".c", s.size, state})
	}
}

// pipelineRun is the producer and the handlers of a pipeline.
type pipelineRun struct {
	*pipeline
	t     *testing.T
	weirs []*program
	// sent counts submits, and steps counts accepted calls and first visits.
	sent, steps atomic.Int64
	// full is closed by setFull when the store has refused a call. The handlers wait for that.
	full    chan struct{}
	setFull func()

	mu   sync.Mutex
	seen map[visit]int
}

// pipelineHost is the name that all instances share, like that of a Service. Nothing listens there.
const pipelineHost = "127.0.0.1:1"

func runPipeline(t *testing.T, p *pipeline, instances int, store string) {
	t.Logf("%d records of %d bytes, %d visits, stages %+v", p.records, p.size, len(p.visits), p.stages)
	r := &pipelineRun{pipeline: p, t: t, full: make(chan struct{}), seen: map[visit]int{}}
	r.setFull = sync.OnceFunc(func() { close(r.full) })
	defer r.setFull()
	stack := "functions:\n"
	for i, s := range p.stages {
		server := httptest.NewServer(r.handler(i))
		t.Cleanup(server.Close)
		stack += fmt.Sprintf("  s%d: {url: %q, annotations: {weir/concurrency: %d}}\n", i, server.URL, s.slots)
	}
	for range instances {
		w := startLocal(t, stack, store, fmt.Sprint("WEIR_ASYNC_MAX_STORE=", pipelineStoreSize), "WEIR_HOSTS="+pipelineHost)
		w.waitStore()
		r.weirs = append(r.weirs, w)
	}
	var producer sync.WaitGroup
	t.Cleanup(producer.Wait)
	producer.Go(func() {
		for n := range p.records {
			r.submit(0, strconv.Itoa(n), p.size)
		}
	})
	r.waitEnded()
	r.checkAccounts()
}

func paddedRecord(record string, size int) string {
	return record + strings.Repeat(" ", size-len(record))
}

// callbackURL returns where the response of a stage goes, or "".
func (p *pipeline) callbackURL(stage int) string {
	if next := p.stages[stage].callback; next != 0 {
		return fmt.Sprintf("http://%s/async-function/s%d", pipelineHost, next)
	}
	return ""
}

// submit queues a call at the instances in turn, and tries again after a 503.
func (r *pipelineRun) submit(stage int, record string, size int) {
	headers := []string{"Idempotency-Key: " + record}
	if url := r.callbackURL(stage); url != "" {
		headers = append(headers, "X-Callback-Url: "+url)
	}
	for ctx := r.t.Context(); ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
		w := r.weirs[int(r.sent.Add(1))%len(r.weirs)]
		id, response, err := w.submit(http.MethodPost, fmt.Sprint("s", stage), paddedRecord(record, size), headers...)
		if id != "" || ctx.Err() != nil {
			r.steps.Add(1)
			return
		}
		if response.code() != http.StatusServiceUnavailable || response.Header.Get("Retry-After") == "" {
			r.t.Errorf("record %s for s%d: %v %d %q", record, stage, err, response.code(), response.text)
			return
		}
		r.setFull()
	}
}

func (r *pipelineRun) handler(stage int) http.HandlerFunc {
	s := r.stages[stage]
	return func(w http.ResponseWriter, req *http.Request) {
		body, err := io.ReadAll(req.Body)
		if err != nil || req.Method != http.MethodPost { // probes use GET
			return
		}
		<-r.full
		time.Sleep(time.Duration(s.workMS) * time.Millisecond)
		record, _, _ := strings.Cut(string(body[:min(len(body), 100)]), " ")
		v := visit{stage, record, len(body), req.Header.Get("X-Weir-State")}
		r.mu.Lock()
		r.seen[v]++
		if r.seen[v] == 1 {
			r.steps.Add(1)
		}
		r.mu.Unlock()
		if url := r.callbackURL(s.callback); s.callback != 0 && url != "" {
			w.Header().Set("X-Callback-Url", url) // the headers of this response are those of the next call
		}
		if r.visits[v] {
			w.WriteHeader(http.StatusBadRequest)
		} else {
			for i, next := range s.queues {
				r.submit(next, fmt.Sprint(record, ".", i), s.size)
			}
		}
		if s.callback != 0 {
			_, _ = io.WriteString(w, paddedRecord(record+".c", s.size))
		}
	}
}

func (r *pipelineRun) countSeen() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.seen)
}

// backlogs returns the counts of the stages that have unfinished calls.
func (r *pipelineRun) backlogs() (text string) {
	for i := range r.stages {
		if counts := r.weirs[0].get(fmt.Sprint("/system/async-backlog?function=s", i)).text; !strings.Contains(counts, `"calls":0`) {
			text += fmt.Sprintf("s%d: %s", i, counts)
		}
	}
	return text
}

// waitEnded waits for all visits and for empty queues, as long as the pipeline moves.
func (r *pipelineRun) waitEnded() {
	for {
		before := r.steps.Load()
		seen := r.countSeen()
		if seen >= len(r.visits) {
			break
		}
		if err := programtest.Poll(func() error {
			if r.steps.Load() == before {
				return fmt.Errorf("%d of %d visits", seen, len(r.visits))
			}
			return nil
		}); err != nil {
			r.t.Fatalf("the pipeline has stalled or lost records: %v\n%s", err, r.backlogs())
		}
	}
	r.weirs[0].Until("all queues are empty", func() bool { return r.backlogs() == "" })
}

// checkAccounts compares the visits and the dead letters with those that are expected.
func (r *pipelineRun) checkAccounts() {
	want, got := map[string]int{}, map[string]int{}
	r.mu.Lock()
	defer r.mu.Unlock()
	for v, n := range r.seen {
		bad, expected := r.visits[v]
		if !expected || n != 1 {
			r.t.Errorf("%+v has happened %d times; expected: %t", v, n, expected)
		}
		if bad {
			want[fmt.Sprintf("s%d.default", v.stage)]++
		}
	}
	for _, letter := range r.weirs[0].deadLetters() {
		got[letter.Function]++
	}
	if !maps.Equal(got, want) {
		r.t.Errorf("dead letters: %v, want %v", got, want)
	}
}
