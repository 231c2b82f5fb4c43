// Package portname lists the words that tell what a port of a container or Service is for.
package portname

var (
	// PlainHTTP says that a port serves HTTP or gRPC which weir can read.
	PlainHTTP = []string{"http", "http2", "h2c", "grpc", "web"}
	// HTTP also has the words for HTTP or gRPC with TLS.
	HTTP = append([]string{"https", "h2", "grpcs"}, PlainHTTP...)

	// Auxiliary says that a port is not for the application's clients.
	Auxiliary = []string{"metrics", "prometheus", "prom", "monitoring", "telemetry", "admin", "management", "debug", "pprof", "health", "healthz", "jmx"}
	// Doubtful mostly says the same, but an application can also have such a name, as in pdf-exporter. weir inject
	// does not rely on such a port to wake a workload, and weir still sends requests to it if there is no other.
	Doubtful = []string{"exporter", "metric", "monitor", "healthcheck", "probe", "probes", "livez", "liveness", "ready", "readyz", "readiness"}
)
