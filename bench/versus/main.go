// Command versus sends the same calls at the same moments to weir and to a peer in one Kubernetes
// cluster, and compares their added waits and pod-seconds. It exits with 1 if weir misses a bound.
// Each run of each load has its own function, so they can overlap. bench/README.md has the steps.
package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"log"
	"net/http"
	"os"
	"regexp"
	"strings"
	"sync"
	"time"
)

var (
	errUsage  = errors.New("set -weir, -weir-instance and -peer, or -manifests")
	errNoRuns = errors.New("-loads and -runs select nothing")
	errHeader = errors.New("expected NAME: VALUE")
	errMissed = errors.New("weir misses a bound")
)

type options struct {
	weir, instance, peer, image, prefix string
	headers                             map[string]string
	loads                               regexp.Regexp
	runs                                int
	stagger                             time.Duration
}

// A trial is one run of one load.
type trial struct {
	load
	function   string
	weir, peer result
}

func main() {
	o := options{headers: map[string]string{}}
	flag.StringVar(&o.image, "manifests", "", "only print weir's Deployments, with this `image`")
	flag.StringVar(&o.weir, "weir", "", "the `URL` of weir's Service")
	flag.StringVar(&o.instance, "weir-instance", "", "the `URL` of one instance of weir")
	flag.StringVar(&o.peer, "peer", "", "the `URL` of a function of the peer; {} stands for its name")
	flag.Func("header", "`NAME: VALUE` for calls to the peer, also with {}; can be repeated", func(s string) error {
		name, value, ok := strings.Cut(s, ":")
		if !ok {
			return errHeader
		}
		o.headers[name] = strings.TrimSpace(value)
		return nil
	})
	flag.StringVar(&o.prefix, "prefix", "", "the beginning of the functions' names")
	flag.TextVar(&o.loads, "loads", regexp.MustCompile(""), "a `regexp` that selects loads")
	flag.IntVar(&o.runs, "runs", 3, "the runs of each load")
	flag.DurationVar(&o.stagger, "stagger", 25*time.Second, "the time between the starts of two loads")
	flag.Parse()
	if err := o.run(); err != nil {
		log.Fatal(err)
	}
}

func (o *options) run() (err error) {
	var trials []*trial
	for run := 1; run <= o.runs; run++ {
		for _, l := range loads(run) {
			if o.loads.MatchString(l.name) {
				trials = append(trials, &trial{load: l, function: fmt.Sprintf("%s%s-%d", o.prefix, l.name, run)})
			}
		}
	}
	switch {
	case len(trials) == 0:
		return errNoRuns
	case o.image != "":
		for _, t := range trials {
			fmt.Print(manifest(t.function, o.image, t.load))
		}
		return nil
	case o.weir == "" || o.instance == "" || o.peer == "":
		return errUsage
	}
	pods, err := watchPods()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, pods.close()) }()
	var running sync.WaitGroup
	errs := make([]error, 2*len(trials))
	for i, t := range trials {
		weir, peer := o.targets(t, pods.count)
		if err := errors.Join(weir.waitForZero(), peer.waitForZero()); err != nil {
			return err
		}
		log.Printf("%s begins; the load average is %s", t.function, loadAverage())
		begin := time.Now()
		measure := func(system target) (result, error) {
			r, err := system.measure(t.load, begin)
			log.Printf("%s: %v", system.label, r)
			return r, err
		}
		running.Go(func() { t.weir, errs[2*i] = measure(weir) })
		running.Go(func() { t.peer, errs[2*i+1] = measure(peer) })
		time.Sleep(o.stagger)
	}
	running.Wait()
	return errors.Join(append(errs, report(trials))...)
}

func (o *options) targets(t *trial, count func(string) int) (weir, peer target) {
	newTarget := func(system, url string) target {
		label := system + "-" + t.function
		return target{label, url, http.Header{}, func() int { return count(label) }}
	}
	gateway := o.weir
	if t.oneInstance {
		gateway = o.instance
	}
	peer = newTarget("peer", strings.ReplaceAll(o.peer, "{}", t.function))
	for name, value := range o.headers {
		peer.header.Set(name, strings.ReplaceAll(value, "{}", t.function))
	}
	return newTarget("weir", strings.TrimSuffix(gateway, "/")+"/function/"+t.function), peer
}

func report(trials []*trial) (err error) {
	fmt.Println("| load | weir: added wait p50 / p99 | peer | missed bounds |\n|---|---|---|---|")
	for _, l := range loads(1) {
		var weirRuns, peerRuns []result
		for _, t := range trials {
			if t.name == l.name {
				weirRuns, peerRuns = append(weirRuns, t.weir), append(peerRuns, t.peer)
			}
		}
		if len(weirRuns) == 0 {
			continue
		}
		weir, peer := summarize(weirRuns), summarize(peerRuns)
		missed := misses(weir, peer)
		if len(missed) > 0 {
			err = errMissed
		}
		fmt.Printf("| %s | %v | %v | %s |\n", l.name, weir, peer, strings.Join(missed, ", "))
	}
	return err
}

func loadAverage() string {
	text, _ := os.ReadFile("/proc/loadavg") // only Linux has it
	lastMinute, _, _ := strings.Cut(string(text), " ")
	return cmp.Or(lastMinute, "unknown")
}
