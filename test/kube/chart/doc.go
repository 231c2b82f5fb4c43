// Package chart tests what the Helm chart renders.
//
// testdata/values.txt lists every value that was released. After you add one to the chart, run
//
//	go test ./test/kube/chart -update
package chart
