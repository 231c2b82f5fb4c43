package main

import (
	"fmt"
	"slices"
)

// guardSummary is the table of the case guards: one row for each workload.
type guardSummary []loadSummary

// loadSummary has an outcome for each condition of a workload: cold, warm and scarce CPU.
type loadSummary struct {
	name          string
	with, without []outcome
}

// add expects the conditions of a workload one after the other.
func (s *guardSummary) add(name string, with, without outcome) {
	if len(*s) == 0 || (*s)[len(*s)-1].name != name {
		*s = append(*s, loadSummary{name: name})
	}
	last := &(*s)[len(*s)-1]
	last.with, last.without = append(last.with, with), append(last.without, without)
}

func (s guardSummary) rows() [][]string {
	rows := [][]string{{"load", "with guards: OOM kills / runs", "served", "seconds", "without: OOM kills / runs", "served", "seconds"}}
	for _, l := range s {
		rows = append(rows, slices.Concat([]string{l.name}, summaryCells(l.with), summaryCells(l.without)))
	}
	return rows
}

// summaryCells gives the time of each condition the same weight, because their numbers of runs may differ.
func summaryCells(conditions []outcome) []string {
	var sum outcome
	var seconds float64
	for _, o := range conditions {
		sum.add(o)
		seconds += o.secondsPerRun() / float64(len(conditions))
	}
	return []string{fmt.Sprintf("%d / %d", sum.kills, sum.runs),
		fmt.Sprintf("%d of %d", sum.served, sum.served+sum.rejected+sum.failed), fmt.Sprintf("%.1f", seconds)}
}
