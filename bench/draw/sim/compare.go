package main

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/weir-run/weir/bench/draw/chart"
	"github.com/weir-run/weir/bench/draw/document"
)

const (
	// traceWarmUp lets the autoscalers fill their windows before anything is counted.
	traceWarmUp = 3 * time.Minute
	// initialUse is how full the first pods are with the mean load of the warm-up.
	initialUse = 0.7
)

// candidate is an autoscaler with its target-proportion. Without one, that is weir's default.
type candidate struct {
	name       string
	newScaler  func(*simulation) scaler
	proportion float64
	color      int
}

var (
	weirCandidate    = candidate{"weir", newWeir, 0, 2}
	knativeCandidate = candidate{"Knative model", newKnative, 0.7, 0}
	hpaCandidate     = candidate{"HPA model", newHPA, 1, 1}
	candidates       = []candidate{weirCandidate, knativeCandidate, hpaCandidate}

	startups = []time.Duration{2 * time.Second, 10 * time.Second, time.Minute}
	// proportions are tried in this order to reach a given cost.
	proportions      = []float64{1, 0.85, 0.7, 0.55, 0.4, 0.3, 0.2, 0.1}
	drawnProportions = proportions[:5]
)

func (p candidate) at(proportion float64) candidate {
	p.proportion = proportion
	return p
}

func (p candidate) apply(s scenario) scenario {
	s.newScaler = p.newScaler
	if p.proportion > 0 {
		s.labels = labels{"weir/target-proportion": fmt.Sprint(p.proportion)}
	}
	return s
}

// scenario returns the trace with pods that are ready for its beginning.
func (t *trace) scenario(startup time.Duration, seed uint64) scenario {
	load := 0.0
	for _, r := range t.requests {
		if r.at < traceWarmUp {
			load += r.duration.Seconds() / traceWarmUp.Seconds()
		}
	}
	return scenario{
		recorded: t.requests, length: t.length(), warmUp: traceWarmUp, maxInflight: t.slots, startup: startup, seed: seed,
		replicas:  max(1, roundUp(load/initialUse/float64(t.slots))),
		firstTick: time.Duration(rand.New(rand.NewPCG(seed, 0)).Int64N(int64(decisionInterval))),
	}.withDefaults()
}

// comparison replays traces with one start time. It simulates no run twice.
type comparison struct {
	traces  []*trace
	startup time.Duration
	seed    uint64
	scores  map[runKey]score
}

type runKey struct {
	trace      *trace
	policy     string
	proportion float64
}

func (c *comparison) run(t *trace, p candidate) score {
	key := runKey{t, p.name, p.proportion}
	if known, ok := c.scores[key]; ok {
		return known
	}
	s := p.apply(t.scenario(c.startup, c.seed))
	c.scores[key] = simulate(s).score()
	return c.scores[key]
}

func (c *comparison) runAtKnativesCost(t *trace, p candidate) score {
	return atCost(c.run(t, knativeCandidate).cost, func(proportion float64) score { return c.run(t, p.at(proportion)) })
}

// atCost interpolates between the two proportions whose costs enclose the given one.
// If there are none, it returns the nearest run.
func atCost(cost float64, run func(proportion float64) score) score {
	below := run(proportions[0])
	for _, proportion := range proportions[1:] {
		above := run(proportion)
		// More headroom can cost less, because it avoids panic mode.
		if above.cost <= max(cost, below.cost) {
			below = above
			continue
		}
		weight := max(0, (cost-below.cost)/(above.cost-below.cost))
		var between score
		between.add(below, 1-weight, 1-weight)
		between.add(above, weight, weight)
		return between
	}
	return below
}

// total sums the costs of all traces, and averages their waits.
func (c *comparison) total(p candidate, run func(*trace, candidate) score) score {
	var sum score
	for _, t := range c.traces {
		sum.add(run(t, p), 1, 1/float64(len(c.traces)))
	}
	return sum
}

func (c *comparison) rows() string {
	var b strings.Builder
	for _, p := range candidates {
		b.WriteString(c.total(p, c.run).row(c.startup, p.name))
	}
	for _, p := range []candidate{weirCandidate, hpaCandidate} {
		b.WriteString(c.total(p, c.runAtKnativesCost).row(c.startup, p.name+", tuned to Knative's cost"))
	}
	return b.String()
}

// curves returns a line for each candidate, with a point for each proportion.
func (c *comparison) curves(dashed bool) []chart.Line {
	var lines []chart.Line
	for _, p := range candidates {
		line := chart.Line{Name: fmt.Sprintf("%s, start of %g s", p.name, c.startup.Seconds()), Color: p.color, Dashed: dashed, Mark: true}
		for _, proportion := range drawnProportions {
			s := c.total(p.at(proportion), c.run)
			line.Points = append(line.Points, [2]float64{s.cost / 1000, s.percentWaiting})
		}
		lines = append(lines, line)
	}
	return lines
}

// compare returns the table of all start times, and the diagram of the longest and the shortest.
func compare(traces []*trace, seed uint64) (document.Content, error) {
	requests, hours := 0, 0.0
	for _, t := range traces {
		if t.length() <= traceWarmUp {
			return document.Content{}, fmt.Errorf("%s: the trace lasts %s, but the first %s are not counted; use a longer one", t.path, t.length(), traceWarmUp)
		}
		requests += len(t.requests)
		hours += t.length().Hours()
	}
	table := fmt.Sprintf("Traces: %d, with %d requests in %.1f hours.\n\n| start | autoscaler %s", len(traces), requests, hours, scoreHeading)
	var all []*comparison
	for _, startup := range startups {
		c := &comparison{traces, startup, seed, map[runKey]score{}}
		table += c.rows()
		all = append(all, c)
	}
	lines := append(all[len(all)-1].curves(false), all[0].curves(true)...)
	return document.Content{Marker: "traces", Table: table, Diagrams: map[string]chart.Chart{"traces.svg": drawCurves(lines)}}, nil
}

func drawCurves(lines []chart.Line) chart.Chart {
	right, top := 1.0, 1.0
	for _, l := range lines {
		for _, p := range l.Points {
			right = max(right, 1.1*p[0])
			top = max(top, 1.1*p[1])
		}
	}
	return chart.Chart{
		Title: "Cost against waiting: lower left is better", Lines: lines, LegendRight: true,
		XUnit: "replica-seconds, thousands", X: chart.Axis{To: right, Ticks: ticks(0.97*right, 10)},
		Unit: "requests that wait, %", Y: chart.Axis{To: top, Ticks: ticks(top, 8)},
	}
}
