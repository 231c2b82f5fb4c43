package main

import (
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"unicode/utf8"
)

// report contains the table of results with their requirements, and the table of measurements
// from which they were calculated.
type report struct {
	machine      string
	current      string // case
	rows         [][]string
	measurements [][]string
	tables       []titledTable
	notMet       bool // at least one requirement is not met
}

// titledTable is a further table of a case. The first row is the heading.
type titledTable struct {
	Title string
	Rows  [][]string
}

func (r *report) addTable(rows [][]string) { r.tables = append(r.tables, titledTable{r.current, rows}) }

func (r *report) begin(name string) { r.current = name }

// addRequirement adds a measured value that must meet a requirement.
func (r *report) addRequirement(what, required, measured string, met bool) {
	verdict := "met"
	if !met {
		verdict, r.notMet = "**not met**", true
	}
	r.rows = append(r.rows, []string{r.current, what, required, measured, verdict})
}

// atLeast and atMost add a requirement for the median of ratios.
func (r *report) atLeast(what string, ratios []float64, required float64) {
	r.addRequirement(what, fmt.Sprintf("≥ %.2f", required), formatMedian(ratios), median(ratios) >= required)
}

func (r *report) atMost(what string, ratios []float64, required float64) {
	r.addRequirement(what, fmt.Sprintf("≤ %.2f", required), formatMedian(ratios), median(ratios) <= required)
}

// note adds a measured value without a requirement.
func (r *report) note(what, measured string) {
	r.rows = append(r.rows, []string{r.current, what, "", measured, ""})
}

// skip adds a case that needs cgroups, which are not available.
func (r *report) skip(reason error) {
	r.rows = append(r.rows, []string{r.current, "not measured", "", reason.Error() + "; run as root", "**skipped**"})
}

// atLeastUnlessShown adds a requirement for the geometric mean of ratios whose noise is larger than
// their distance from the bound. It is only missed if the whole confidence interval is below the bound.
func (r *report) atLeastUnlessShown(what string, ratios []float64, required float64) {
	mean, low, high := geometricMean(ratios)
	r.addRequirement(what, fmt.Sprintf("≥ %.2f", required),
		fmt.Sprintf("%.3f (95 %% confidence: %.3f to %.3f; %d pairs)", mean, low, high, len(ratios)), !(high < required))
	if !(high < required || low >= required) { // also with a single ratio, which has no interval
		r.rows[len(r.rows)-1][4] = "**undecided**: raise -rounds"
	}
}

// failure adds a case that could not be measured, with the first line of the error.
func (r *report) failure(err error) {
	reason, _, _ := strings.Cut(err.Error(), "\n")
	r.addRequirement("not measured", "", reason, false)
}

// addMeasurements adds a system to the second table.
func (r *report) addMeasurements(system string, results []result) {
	rejected, failed := 0, 0
	for _, x := range results {
		rejected, failed = rejected+x.rejected, failed+x.failed
	}
	r.measurements = append(r.measurements, []string{
		r.current, system,
		fmt.Sprintf("%.0f", median(values(results, result.rate))),
		fmt.Sprintf("%.1f", median(values(results, result.cpuPerResponse))),
		fmt.Sprintf("%.0f", median(values(results, result.p50))),
		fmt.Sprint(rejected), fmt.Sprint(failed),
	})
}

func (r *report) print(w io.Writer) {
	fmt.Fprintf(w, "%s\n\n", r.machine)
	table(w, append([][]string{{"case", "what", "required", "measured", ""}}, r.rows...))
	if len(r.measurements) > 0 {
		fmt.Fprintln(w)
		table(w, append([][]string{{"case", "system", "successful responses/s", "CPU µs/response", "p50 µs", "rejected", "failed"}}, r.measurements...))
	}
	for _, t := range r.tables {
		fmt.Fprintf(w, "\n%s:\n\n", t.Title)
		table(w, t.Rows)
	}
}

// table prints rows with aligned columns. The first row is the heading.
func table(w io.Writer, rows [][]string) {
	widths := make([]int, len(rows[0]))
	for _, row := range rows {
		for i, cell := range row {
			widths[i] = max(widths[i], utf8.RuneCountInString(cell))
		}
	}
	rule := make([]string, len(widths))
	for i, width := range widths {
		rule[i] = strings.Repeat("-", width)
	}
	for _, row := range slices.Insert(rows, 1, rule) {
		for i, cell := range row {
			fmt.Fprintf(w, "| %s%s ", cell, strings.Repeat(" ", widths[i]-utf8.RuneCountInString(cell)))
		}
		fmt.Fprintln(w, "|")
	}
}

func values[T any](results []T, get func(T) float64) []float64 {
	all := make([]float64, len(results))
	for i, x := range results {
		all[i] = get(x)
	}
	return all
}

// ratios divides the results of each round.
func ratios(a, b []float64) []float64 {
	out := make([]float64, min(len(a), len(b)))
	for i := range out {
		out[i] = a[i] / b[i]
	}
	return out
}

func quantile(values []float64, q float64) float64 {
	if len(values) == 0 {
		return 0
	}
	sorted := slices.Sorted(slices.Values(values))
	return sorted[int(q*float64(len(sorted)-1)+0.5)]
}

func median(values []float64) float64 { return quantile(values, 0.5) }

// nearMedian reports whether x is within the 95 % confidence interval of the median of independent values.
func nearMedian(x float64, values []float64) bool {
	margin := min(0.5, 1/math.Sqrt(float64(len(values))))
	return quantile(values, 0.5-margin) <= x && x <= quantile(values, 0.5+margin)
}

// formatMedian returns the median, with the quartiles in parentheses.
func formatMedian(values []float64) string {
	return fmt.Sprintf("%.2f (%.2f to %.2f)", median(values), quantile(values, 0.25), quantile(values, 0.75))
}

// formatFigure returns at least two significant digits, with commas between thousands.
func formatFigure(x float64) string {
	switch {
	case x < 1:
		return fmt.Sprintf("%.2f", x)
	case x < 100:
		return fmt.Sprintf("%.1f", x)
	}
	text := fmt.Sprintf("%.0f", x)
	for i := len(text) - 3; i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}

// formatMedianInt is formatMedian for large numbers.
func formatMedianInt(values []float64) string {
	return fmt.Sprintf("%.0f (%.0f to %.0f)", median(values), quantile(values, 0.25), quantile(values, 0.75))
}

// geometricMean returns the geometric mean of independent ratios, with its 95 % confidence interval,
// which is too narrow for less than about 30 of them. Unlike the median, it includes costs that only
// some rounds have.
func geometricMean(ratios []float64) (mean, low, high float64) {
	n := float64(len(ratios))
	var center, squares float64
	for _, ratio := range ratios {
		center += math.Log(ratio) / n
	}
	for _, ratio := range ratios {
		deviation := math.Log(ratio) - center
		squares += deviation * deviation
	}
	margin := 2 * math.Sqrt(squares/(n-1)/n)
	return math.Exp(center), math.Exp(center - margin), math.Exp(center + margin)
}
