package waitlist

import (
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/overload"
)

type request struct {
	client ClientID
	entry  *Entry[*request]
}

// queue names its clients by letters.
type queue struct {
	List[*request]
	tickets uint64
}

func newQueue(clients string) *queue {
	q := &queue{List: List[*request]{Discipline: new(overload.AdaptiveLIFO)}}
	for _, c := range clients {
		q.add(ClientID(c))
	}
	return q
}

func (q *queue) add(c ClientID) *request {
	r := &request{client: c}
	q.tickets++
	r.entry = q.Add(r, c, q.tickets, time.Now())
	return r
}

func (q *queue) start() *request {
	r := q.Next(time.Now(), nil)
	q.Remove(r.entry)
	q.RecordStart(r.client)
	return r
}

// drain serves all requests with one slot.
func (q *queue) drain() (order string) {
	for q.Len() > 0 {
		r := q.start()
		q.RecordEnd(r.client)
		order += string(rune(r.client))
	}
	return order
}

func TestClientsTakeTurns(t *testing.T) {
	if got := newQueue("aaaabbc").drain(); got != "abcabaa" {
		t.Error(got)
	}
}

func TestFewestRunningGoesFirst(t *testing.T) {
	q := newQueue("aabb")
	q.RecordStart('a')
	q.RecordStart('a')
	if first, second := q.start(), q.start(); first.client != 'b' || second.client != 'b' {
		t.Error("the client with more slots has got another")
	}
}

func TestChangingIdentityGainsLittle(t *testing.T) {
	const honest = 100
	q := newQueue(strings.Repeat("a", honest))
	for i := range ClientID(1000) {
		q.add(1000 + i)
	}
	if first := string([]rune(q.drain())[:2*honest+maxOvertakes]); strings.Count(first, "a") != honest {
		t.Errorf("only %d of the earlier requests have run", strings.Count(first, "a"))
	}
	q = newQueue(strings.Repeat("a", honest))
	c := ClientID(1000)
	for ; q.EvictionCandidate(c) != nil; c++ {
		q.Remove(q.EvictionCandidate(c).entry)
		q.add(c)
	}
	if c-1000 != honest/2 {
		t.Errorf("%d requests were displaced", c-1000)
	}
}

func TestSurplus(t *testing.T) {
	q := newQueue("aabba")
	newest := q.add('a')
	if q.EvictionCandidate('c') != newest || q.EvictionCandidate('b') != newest || q.EvictionCandidate('a') != nil || q.EvictionCandidate(NoClient) != nil {
		t.Error("not the newest request of the client that has most, for the others only")
	}
	if newQueue("aaabb").EvictionCandidate('b') != nil {
		t.Error("two clients would displace each other")
	}
}

// TestRandom: a client's requests start in order, the heap finds the client that has most, and no state remains.
func TestRandom(t *testing.T) {
	q, random := newQueue(""), rand.New(rand.NewPCG(1, 2))
	var running []*request
	for i := 0; i < 20000 || q.Len()+len(running) > 0; i++ {
		waiting := slices.Collect(q.All)
		switch op := random.IntN(8); {
		case op < 4 && i < 20000 && q.Len() < 50:
			q.add(ClientID(random.IntN(1 + random.IntN(20))))
		case op == 4 && q.Len() > 0:
			q.Remove(waiting[random.IntN(len(waiting))].entry)
		case op < 7 && q.Len() > 0 && len(running) < 8:
			r := q.start()
			running = append(running, r)
			if r != waiting[slices.IndexFunc(waiting, func(w *request) bool { return w.client == r.client })] {
				t.Fatal("a request has passed another of its client")
			}
		case len(running) > 0:
			q.RecordEnd(running[0].client)
			running = running[1:]
		}
		for _, a := range q.clients {
			if n := a.waiting.Len(); n > 0 && n > q.longest[0].waiting.Len() {
				t.Fatal("the heap is out of order")
			}
		}
	}
	if len(q.clients)+q.turns.Len()+len(q.longest) > 0 {
		t.Errorf("%d accounts remain", len(q.clients))
	}
}

func TestGatewayAndPodSeeTheSameClient(t *testing.T) {
	client := func(k FairQueueKey, peer, forwarded string, viaGateway bool) ClientID {
		return k.ClientOf(&http.Request{RemoteAddr: peer, Header: http.Header{"X-Forwarded-For": {forwarded}}}, viaGateway)
	}
	for _, c := range []struct {
		key                          FairQueueKey
		peer, forwarded, inPod, want string
	}{
		{FairQueueByAddress, "192.0.2.1:5", "", "192.0.2.1", "192.0.2.1"},
		{FairQueueByAddress, "[2001:db8::1]:5", "forged", "forged, 2001:db8::1", "2001:db8::1"},
		{"X-Forwarded-For", "192.0.2.1:5", "", "192.0.2.1", "192.0.2.1"},
		{"X-Forwarded-For", "192.0.2.1:5", "forged, 192.0.2.2:7", "forged, 192.0.2.2:7, 192.0.2.1", "192.0.2.2"},
	} {
		want := client(FairQueueByAddress, c.want, "", false)
		if want <= AnonymousClient || client(c.key, c.peer, c.forwarded, false) != want || client(c.key, "10.0.0.1:9", c.inPod, true) != want {
			t.Errorf("%+v", c)
		}
	}
}

func TestVisitorOfALocalProxyCannotChooseItsClient(t *testing.T) {
	atGateway := &http.Request{RemoteAddr: "127.0.0.1:5", Header: http.Header{"X-Forwarded-For": {"forged, 192.0.2.2"}}}
	inPod := &http.Request{RemoteAddr: "10.0.0.1:9", Header: http.Header{"X-Forwarded-For": {"forged, 192.0.2.2"}, "X-Weir-Local-Proxy": {"127.0.0.1"}}}
	for _, key := range []FairQueueKey{FairQueueByAddress, "X-Forwarded-For"} {
		if key.ClientOf(atGateway, false) != key.ClientOf(inPod, true) {
			t.Errorf("%s: the pod sees another client than the gateway", key)
		}
	}
}

func FuzzParseKey(f *testing.F) {
	for text, want := range map[string]FairQueueKey{
		"": FairQueueOff, " Address ": FairQueueByAddress, "x-api-key": "X-Api-Key", "true": FairQueueOff, "off": FairQueueOff, "a b": FairQueueOff, "a,b": FairQueueOff, "host": FairQueueOff, "X-Call-Id": FairQueueOff,
	} {
		if key, err := ParseFairQueueKey(text); key != want || (err != nil) != (want == FairQueueOff && text != "") {
			f.Errorf("%q: %q, %v", text, key, err)
		}
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		key, _ := ParseFairQueueKey(text)
		if again, err := ParseFairQueueKey(string(key)); again != key || err != nil {
			t.Errorf("the gateway reads %q as %q: %v", key, again, err)
		}
		key.ClientOf(&http.Request{RemoteAddr: text, Header: http.Header{"X-Forwarded-For": {text}}}, len(text)%2 == 0)
	})
}

func TestTurnsBeginWithTheNewestUnderOverload(t *testing.T) {
	q := newQueue("abccc")
	for !q.Discipline.RecordAbandoned(time.Now(), time.Hour, time.Second, false) {
	}
	if got := q.drain(); got != "cbacc" {
		t.Error(got)
	}
}
