package memory_test

import (
	"flag"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

var mixes = flag.Int("mixes", 0, "the number of mixes for each limit and store")

// Seed 0 has all loads. make soak runs further seeds, and also 512 MiB.
//
//test:idle
func TestRandomLoadsDoNotKillWeir(t *testing.T) {
	limits, seeds := []int{128}, max(*mixes, programtest.Rounds(1, 1, 6))
	if seeds > 1 {
		limits = append(limits, 512)
	}
	stores := []string{"embedded", "nats"}
	if os.Getenv("WEIR_GUEST") != "" { // it has no nats-server
		stores = stores[:1]
	}
	for _, mib := range limits {
		for _, store := range stores {
			for seed := range uint64(seeds) {
				t.Run(fmt.Sprintf("%d/%s/%d", mib, store, seed), func(t *testing.T) { runMix(t, mib, store, seed) })
			}
		}
	}
}

func runMix(t *testing.T, mib int, store string, seed uint64) {
	random, names := rand.New(rand.NewPCG(seed, 0)), slices.Sorted(maps.Keys(loads))
	random.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	if seed > 0 {
		names = names[:2+random.IntN(3)]
	}
	t.Log(names)
	r := newRig(t, mib, store, names...)
	var offering sync.WaitGroup
	for i, name := range names {
		offering.Go(func() { loads[name](r, name, rand.New(rand.NewPCG(seed, uint64(i+1)))) })
		if seed > 0 && random.IntN(2) == 0 { // the next loads find the memory taken
			offering.Wait()
		}
	}
	offering.Wait()
	if slices.ContainsFunc(names, func(name string) bool { return name != "failures" && name != "readers" }) { // these hold no memory for long
		r.awaitShortage()
	}
	r.get(r.URL + "/healthz")
	r.get(r.MetricsURL)
	r.status()
	r.finish()
}

//test:idle
func TestBacklogLeavesMemoryToOthers(t *testing.T) {
	r := newRig(t, 128, "embedded", "backlog", "first", "second")
	r.repeat(500<<10, 8, func() { r.submit("backlog", "stall", 500<<10, 0, "") })
	r.await("the status names weir's memory", func() bool {
		text := r.status("backlog")
		return strings.Contains(text, "because weir's own memory has no room") && strings.Contains(text, "more memory (now 128 MiB)")
	})
	if strings.Contains(r.get(r.MetricsURL), `weir_memory_holds_total{work="call"} 0`) {
		t.Error("the metric shows no hold")
	}
	t.Run("alert", r.awaitAlert)
	r.get(r.URL + "/function/first")
	r.get(r.URL + "/function/backlog")
	id := r.submit("first", "", 500<<10, 700<<10, r.URL+"/async-function/second")
	r.awaitLedger("the result has reached the second stage", func() bool { return r.callbacks[id] == 700<<10 })
	r.finish()
}

func (r *rig) awaitAlert(t *testing.T) {
	if _, err := exec.LookPath("prometheus"); err != nil {
		if os.Getenv("CGROUP2") != "" { // make test-cgroup2 is about the kernel, and allows no skip
			return
		}
		t.Skip("prometheus is not installed")
	}
	r.Write("prometheus.yml", fmt.Sprintf(`
global: {scrape_interval: 500ms, evaluation_interval: 500ms}
rule_files: [%q]
scrape_configs: [{job_name: weir, static_configs: [{targets: [%q]}]}]
`, programtest.File("chart/monitoring/alerts.yaml"), strings.Split(r.MetricsURL, "/")[2]))
	address := programtest.FreeAddr(t)
	programtest.Start(t, exec.Command("prometheus", "--config.file="+r.Dir+"/prometheus.yml", "--storage.tsdb.path="+t.TempDir(), "--web.listen-address="+address))
	programtest.Eventually(t, "the alert is pending", func() bool {
		response, err := r.client.Get("http://" + address + "/api/v1/alerts")
		if err != nil {
			return false
		}
		defer response.Body.Close()
		text, _ := io.ReadAll(response.Body)
		return strings.Contains(string(text), "WeirLacksMemory")
	})
}

//test:idle
func TestIdleConnectionsDoNotKillWeir(t *testing.T) {
	r := newRig(t, 64, "embedded", "f")
	for range 9000 {
		if conn := r.dial("idle"); conn != nil {
			defer conn.Close()
			io.WriteString(conn, "GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n")
			conn.Read(make([]byte, 512))
		}
	}
	r.get(r.URL + "/function/f")
	r.finish()
}
