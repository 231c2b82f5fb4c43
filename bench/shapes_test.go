package main

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
)

func TestOrder(t *testing.T) {
	for n, want := range map[int]string{
		2: "[[0 1] [1 0] [1 0] [0 1] [0 1] [1 0]]",
		3: "[[0 1 2] [1 2 0] [2 0 1] [2 1 0] [0 2 1] [1 0 2]]",
	} {
		var got [][]int
		for round := range 6 {
			got = append(got, order(round, n))
		}
		if fmt.Sprint(got) != want {
			t.Errorf("%d systems: %v, want %s", n, got, want)
		}
	}
}

func TestReadWrkResult(t *testing.T) {
	const good = "Running 1s test\n" + `{"Requests":5,"Micros":1000000,"P99":70,"Errors":{"status":0,"read":0}}` + "\n"
	if x, err := readWrkResult([]byte(good)); err != nil || x.Requests != 5 || x.Micros != 1e6 || x.P99 != 70 {
		t.Errorf("got %+v, %v", x, err)
	}
	for _, bad := range []string{
		"", "unable to connect\n",
		strings.Replace(good, `"status":0`, `"status":1`, 1),
		strings.Replace(good, `"read":0`, `"read":1`, 1),
		strings.Replace(good, `"Requests":5`, `"Requests":0`, 1),
	} {
		if _, err := readWrkResult([]byte(bad)); err == nil {
			t.Errorf("no error for %q", bad)
		}
	}
}

// The better peer is chosen in each round, and separately for the rate and the CPU time.
func TestComparisonRow(t *testing.T) {
	c := comparison{
		{{9000, 30, 0.5}, {18000, 30, 0.5}, {4000, 30, 0.5}},
		{{10000, 40, 2}, {10000, 40, 2}, {1000, 40, 2}},
		{{5000, 20, 120}, {20000, 20, 120}, {8000, 20, 120}},
	}
	want := []string{"small", "9,000 / 10,000 / 8,000", "0.90", "30.0 / 40.0 / 20.0", "1.50", "0.50 / 2.0 / 120"}
	if got := c.row(shapes[0]); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestBoundsOfShapes(t *testing.T) {
	for _, c := range []struct {
		shape        string
		rate, others float64
		met          bool
	}{
		{"small", 0.80, 1, true},
		{"small", 0.79, 1, false},
		{"post-1k", 0.90, 1, true},
		{"post-1k", 0.89, 1, false},
		{"small", 0.94, 0.94, true},
		{"small", 0.92, 0.92, false},
	} {
		var rates [][]float64
		for _, sh := range shapes {
			rate := c.others
			if sh.name == c.shape {
				rate = c.rate
			}
			rates = append(rates, []float64{rate})
		}
		r := &report{}
		if requireShapes(r, shapes, rates); r.notMet == c.met {
			t.Errorf("%+v: %q", c, r.rows)
		}
	}
}

func TestAtLeastUnlessShown(t *testing.T) {
	for _, c := range []struct {
		ratios  []float64
		verdict string
	}{
		{[]float64{0.99, 1, 1.01}, "met"},
		{[]float64{0.9, 0.97, 1.04}, "**undecided**"},
		{[]float64{0.9, 1, 1.1}, "**undecided**"},
		{[]float64{0.5}, "**undecided**"},
		{[]float64{0.94, 0.95, 0.96}, "**not met**"},
	} {
		r := &report{}
		r.atLeastUnlessShown("rate", c.ratios, 0.98)
		if got := r.rows[0][4]; !strings.HasPrefix(got, c.verdict) || r.notMet != (c.verdict == "**not met**") {
			t.Errorf("%v: %s, fails: %t; want %s", c.ratios, got, r.notMet, c.verdict)
		}
	}
}

func TestSelection(t *testing.T) {
	selected, needs, err := selectCases("shapes,chain")
	if got := strings.Join(needs, " "); err != nil || len(selected) != 2 || got != "haproxy ip nginx weir wrk" {
		t.Errorf("%d cases that need %s, %v", len(selected), got, err)
	}
	if _, _, err := selectCases("shapes,chian"); err == nil {
		t.Error("no error for an unknown case")
	}
	if err := new(shapeList).Set("small,huge"); err == nil {
		t.Error("no error for an unknown shape")
	}
}

func TestBenchDepsInstallsWhatCasesNeed(t *testing.T) {
	makefile, err := os.ReadFile("../Makefile")
	if err != nil {
		t.Fatal(err)
	}
	_, recipe, _ := strings.Cut(string(makefile), "\nbench-deps:")
	recipe, _, _ = strings.Cut(recipe, "\n\n")
	for _, c := range cases {
		for program := range strings.FieldsSeq(c.needs) {
			// bin/express/server.js brings Node.
			if program != "weir" && program != "node" && !strings.Contains(recipe, " "+program+":") {
				t.Errorf("make bench-deps does not install %s, which the case %q needs", program, c.name)
			}
		}
	}
}

func TestMissingPrograms(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	if err := checkInstalled([]string{"nginx", "wrk"}); err == nil || !strings.HasSuffix(err.Error(), "apt-get install nginx-light wrk") {
		t.Errorf("got %v", err)
	}
}

func TestNearMedian(t *testing.T) {
	nine := []float64{0.9, 0.7, 0.8, 1.3, 0.95, 1, 0.85, 0.92, 1.1}
	for x, want := range map[float64]bool{0: false, 0.75: false, 0.8: true, 0.92: true, 1.1: true, 1.2: false} {
		if got := nearMedian(x, nine); got != want {
			t.Errorf("%v: got %v", x, got)
		}
	}
}
