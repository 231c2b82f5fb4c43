// hey, the load generator of OpenFaaS's documentation (Apache 2.0), built from its own module, apart
// from weir's.
module github.com/weir-run/weir/test/kube/cluster/hey

go 1.27.0

require github.com/rakyll/hey v0.1.4

require (
	golang.org/x/net v0.0.0-20181017193950-04a2e542c03f // indirect
	golang.org/x/text v0.3.0 // indirect
)
