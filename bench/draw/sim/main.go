// Command sim shows how weir scales. It runs the real autoscaler against simulated pods
// and a simulated gateway, in virtual time:
//
//	sim                 plays the shapes of load in scenario.go
//	sim -traces PATH    replays recorded requests, beside models of other autoscalers
//	sim -real FILE      replays them through weir and fwatchdog too, to check the simulation
//
// A simulation depends only on the code, the traces and the seed. bench/README.md has the details.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/weir-run/weir/bench/draw/chart"
	"github.com/weir-run/weir/bench/draw/document"
)

type options struct {
	docs, traces, real, bin, handler string
	from, length, startup            time.Duration
	seed                             uint64
}

func main() {
	var o options
	flag.StringVar(&o.docs, "docs", "", "update simulations.md and its diagrams in this `directory`")
	flag.StringVar(&o.traces, "traces", "", "replay the trace, or the directory of traces, at this `path`")
	flag.Uint64Var(&o.seed, "seed", 1, "for the start times and the phase of decisions in a replay")
	flag.StringVar(&o.real, "real", "", "replay the trace in this `file` through the real programs")
	flag.StringVar(&o.bin, "bin", "bin", "with -real: the `directory` of weir and fwatchdog")
	flag.DurationVar(&o.from, "from", 0, "with -real: where in the trace to begin")
	flag.DurationVar(&o.length, "length", 10*time.Minute, "with -real: how much of the trace to replay")
	flag.DurationVar(&o.startup, "start", 10*time.Second, "with -real: how long the handler takes to start")
	flag.StringVar(&o.handler, "handler", "", "used by -real: be the handler, and report to this `address`")
	flag.Parse()
	if err := o.run(); err != nil {
		fmt.Fprintln(os.Stderr, "sim:", err)
		os.Exit(1)
	}
}

func (o options) run() error {
	switch {
	case flag.NArg() > 0:
		return fmt.Errorf("unexpected argument %q; name traces with -traces or -real", flag.Arg(0))
	case o.startup <= 0 || o.length <= 0 || o.from < 0:
		return errors.New("-start and -length must be above 0, and -from must not be negative")
	case o.real != "" && o.traces+o.docs != "":
		return errors.New("-real cannot be combined with -traces or -docs")
	case o.handler != "":
		return serveHandler(o.handler, o.startup)
	case o.real != "":
		return o.checkAgainstReality()
	case o.traces == "":
		return o.playScenarios()
	}
	if err := o.replayTraces(); err != nil || o.docs == "" {
		return err
	}
	return o.playScenarios() // the document has both tables
}

func (o options) playScenarios() error {
	var results []*result
	for _, s := range scenarios {
		results = append(results, simulate(s.withDefaults()))
	}
	if err := o.publish(content(results)); err != nil {
		return err
	}
	return o.publish(faultContent())
}

func faultContent() document.Content {
	var results []*result
	for _, s := range faultScenarios {
		results = append(results, simulate(s.withDefaults()))
	}
	return document.Content{Marker: "faults", Table: faultTable(results)}
}

func content(results []*result) document.Content {
	d := document.Content{Marker: "sim", Table: table(results), Diagrams: map[string]chart.Chart{}}
	for _, r := range results {
		if r.drawn {
			d.Diagrams[r.name+".svg"] = r.draw()
		}
	}
	return d
}

func (o options) replayTraces() error {
	traces, err := readTraces(o.traces)
	if err != nil {
		return err
	}
	d, err := compare(traces, o.seed)
	if err != nil {
		return err
	}
	return o.publish(d)
}

func (o options) publish(d document.Content) error {
	fmt.Println(d.Table)
	if o.docs == "" {
		return nil
	}
	return d.Write(filepath.Join(o.docs, "scaling"), filepath.Join(o.docs, "simulations.md"))
}

func (o options) checkAgainstReality() error {
	t, err := readTrace(o.real)
	if err != nil {
		return err
	}
	s := t.excerpt(o.from, o.length, o.startup, o.seed)
	if len(s.recorded) == 0 {
		return fmt.Errorf("%s lasts %s, and has no requests in the chosen part; change -from or -length", t.path, t.length())
	}
	bin, err := filepath.Abs(o.bin)
	if err != nil {
		return err
	}
	log, err := os.CreateTemp("", "weir-sim-*.log")
	if err != nil {
		return err
	}
	defer log.Close()
	fmt.Printf("Replaying %d requests in %s. The first %s are not counted. weir's log is in %s\n\n",
		len(s.recorded), s.length.Round(time.Second), s.warmUp.Round(time.Second), log.Name())

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	r := &realRun{scenario: s, program: filepath.Join(bin, "weir"), fwatchdog: filepath.Join(bin, "fwatchdog"), log: log}
	if err := r.run(ctx); err != nil {
		return err
	}
	fmt.Print("| start | run ", scoreHeading, r.tally.score().row(o.startup, "real"))
	for seed := o.seed; seed < o.seed+realSeeds; seed++ {
		simulated := simulate(t.excerpt(o.from, o.length, o.startup, seed))
		fmt.Print(simulated.score().row(o.startup, fmt.Sprint("simulated, seed ", seed)))
	}
	if r.late > 0 {
		fmt.Printf("\n%d requests were sent over %s late, so the real waits include waits for a processor. Repeat this on an idle machine.\n", r.late, noticeableWait)
	}
	return nil
}
