// Package chart tests that the Helm chart keeps working for its earlier releases.
//
// testdata/values.txt lists every value that was released. The directories of testdata are named
// after the commits whose values.yaml they contain. The first of them is a whole chart, from which
// the smoke test of test/kube/e2e upgrades.
//
// After you add a value to the chart, run
//
//	go test ./test/kube/chart -update
//
// which adds it to testdata/values.txt and chart/added-values.yaml.
package chart
