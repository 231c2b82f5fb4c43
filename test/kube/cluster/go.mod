module github.com/weir-run/weir/test/kube/cluster

go 1.27.0

require golang.org/x/sys v0.51.0
