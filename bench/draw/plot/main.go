// Command plot draws the diagrams of docs/internals/performance.md and writes its table. The data comes
// from `bench -sweep`.
//
//	go run -C bench/draw ./plot ../../docs/backpressure ../../docs/internals/performance.md
package main

import (
	"bytes"
	"encoding/csv"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/weir-run/weir/bench/draw/chart"
	"github.com/weir-run/weir/bench/draw/document"
)

func main() { document.Main(draw) }

func draw(dir string) (document.Content, error) {
	d, err := read(filepath.Join(dir, "sweep.csv"))
	if err != nil {
		return document.Content{}, err
	}
	return document.Content{Marker: "sweep", Table: d.table(), Diagrams: map[string]chart.Chart{
		"goodput.svg":    d.goodput(),
		"latency.svg":    d.latency(),
		"rejections.svg": d.rejections(),
	}}, nil
}

// drawn is the number of systems in the diagrams. The others are only in the table.
const drawnSystems = 4

type data struct {
	notes   []string // comments of the file
	columns map[string]int
	systems []system
}

type system struct {
	name string
	rows [][]string
}

func read(path string) (*data, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	d := &data{columns: map[string]int{}}
	for line := range strings.Lines(string(text)) {
		if note, ok := strings.CutPrefix(line, "#"); ok {
			d.notes = append(d.notes, strings.TrimSpace(note))
		}
	}
	r := csv.NewReader(bytes.NewReader(text))
	r.Comment = '#'
	rows, err := r.ReadAll()
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	if len(rows) < 2 {
		return nil, fmt.Errorf("%s: no measurements", path)
	}
	for i, name := range rows[0] {
		d.columns[name] = i
	}
	if err := d.check(rows[1:]); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	for _, row := range rows[1:] {
		if n := len(d.systems); n == 0 || d.systems[n-1].name != row[0] {
			d.systems = append(d.systems, system{name: row[0]})
		}
		last := &d.systems[len(d.systems)-1]
		last.rows = append(last.rows, row)
	}
	return d, nil
}

var rejectedColumns = []string{"rejected inflight", "rejected queue", "rejected memory", "rejected otherwise"}

// check returns an error if a column is missing or a value is not a number.
func (d *data) check(rows [][]string) error {
	for _, name := range append([]string{"system", "load", "offered", "good", "accepted p50", "accepted p99", "rejection p99", "timed out", "late", "failed", "memory", "kills"}, rejectedColumns...) {
		if _, ok := d.columns[name]; !ok {
			return fmt.Errorf("no column %q", name)
		}
	}
	for _, row := range rows {
		for _, cell := range row[1:] {
			if _, err := strconv.ParseFloat(cell, 64); err != nil {
				return err
			}
		}
	}
	return nil
}

// value returns the number in a column. check has made sure that it is valid.
func (d *data) value(row []string, column string) float64 {
	v, _ := strconv.ParseFloat(row[d.columns[column]], 64)
	return v
}

func (d *data) rejected(row []string) float64 {
	sum := 0.0
	for _, column := range rejectedColumns {
		sum += d.value(row, column)
	}
	return sum
}

// capacity returns the capacity of the handler in requests per second. The data only contains
// the rates of random requests. capacity is calculated from the highest rate, and rounded.
func (d *data) capacity() float64 {
	row := d.systems[0].rows[0]
	for _, other := range d.systems[0].rows {
		if d.value(other, "offered") > d.value(row, "offered") {
			row = other
		}
	}
	const round = 10
	return float64(int(d.value(row, "offered")/d.value(row, "load")/round+0.5)) * round
}

// lines returns a line for each of the first drawnSystems systems.
func (d *data) lines(dashed bool, measure func(row []string) float64) []chart.Line {
	var all []chart.Line
	for i, s := range d.systems[:min(drawnSystems, len(d.systems))] {
		l := chart.Line{Color: i, Dashed: dashed, Mark: !dashed}
		if !dashed {
			l.Name = s.name
		}
		for _, row := range s.rows {
			l.Points = append(l.Points, [2]float64{d.value(row, "load"), measure(row)})
		}
		all = append(all, l)
	}
	return all
}

func (d *data) chart(title, unit string) chart.Chart {
	return chart.Chart{
		Title: title, Unit: unit,
		X:     chart.Axis{From: 0.1, To: 10, Log: true, Ticks: []float64{0.1, 0.2, 0.5, 1, 2, 5, 10}},
		XUnit: fmt.Sprintf("offered load ÷ capacity of the handler (%.0f requests/s)", d.capacity()),
	}
}

func (d *data) goodput() chart.Chart {
	c := d.chart("Goodput", "successful responses within 1 s, per second")
	c.Y = chart.Axis{From: 0, To: 450, Ticks: []float64{0, 100, 200, 300, 400}}
	c.Lines = d.lines(false, func(row []string) float64 { return d.value(row, "good") })
	c.Lines = append(c.Lines, chart.Line{Color: chart.Gray, Note: "capacity of the handler",
		Points: [][2]float64{{0.1, 0.1 * d.capacity()}, {1, d.capacity()}, {10, d.capacity()}}, Interpolate: true})
	return c
}

func (d *data) latency() chart.Chart {
	c := d.chart("Latency of accepted requests", "milliseconds: p99, and p50 (dashed)")
	c.Y = chart.Axis{From: 10, To: 3000, Log: true, Ticks: []float64{10, 20, 50, 100, 200, 500, 1000, 2000}}
	c.Lines = append(d.lines(false, func(row []string) float64 { return d.value(row, "accepted p99") }),
		d.lines(true, func(row []string) float64 { return d.value(row, "accepted p50") })...)
	c.Lines = append(c.Lines, chart.Line{Color: chart.Gray, Note: "too late", Points: [][2]float64{{0.1, 1000}, {10, 1000}}})
	return c
}

func (d *data) rejections() chart.Chart {
	c := d.chart("Rejections", "% of all requests")
	c.Y = chart.Axis{From: 0, To: 100, Ticks: []float64{0, 20, 40, 60, 80, 100}}
	c.Lines = d.lines(false, func(row []string) float64 { return 100 * d.rejected(row) / d.value(row, "offered") })
	c.Lines = append(c.Lines, chart.Line{Color: chart.Gray, Note: "above the capacity", Interpolate: true,
		Points: [][2]float64{{0.1, 0}, {1, 0}, {10, 90}}, Func: func(x float64) float64 { return max(0, 100*(1-1/x)) }})
	return c
}

// table returns the results of all systems at the highest load, and the conditions of the
// measurement.
func (d *data) table() string {
	var b strings.Builder
	last := d.systems[0].rows[len(d.systems[0].rows)-1]
	fmt.Fprintf(&b, "| at %g times the capacity | good responses/s | p50 ms | p99 ms | rejected | rejection p99 ms | late, timed out or failed | memory MiB | OOM kills |\n|---|---|---|---|---|---|---|---|---|\n", d.value(last, "load"))
	for _, s := range d.systems {
		row := s.rows[len(s.rows)-1]
		v := func(column string) float64 { return d.value(row, column) }
		share := func(n float64) string { return fmt.Sprintf("%.0f %%", 100*n/v("offered")) }
		fmt.Fprintf(&b, "| `%s` | %.0f | %s | %s | %s | %s | %s | %.0f | %.0f |\n", s.name, v("good"),
			orDash(v("accepted p50"), 0), orDash(v("accepted p99"), 0), share(d.rejected(row)), orDash(v("rejection p99"), 2),
			share(v("late")+v("timed out")+v("failed")), v("memory"), v("kills"))
	}
	b.WriteString("\n")
	for _, note := range d.notes {
		fmt.Fprintf(&b, "%s  \n", note)
	}
	return b.String()
}

// orDash formats v, or returns a dash if nothing was measured.
func orDash(v float64, decimals int) string {
	if v == 0 {
		return "–"
	}
	return strconv.FormatFloat(v, 'f', decimals, 64)
}
