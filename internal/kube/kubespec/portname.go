package kubespec

// This file lists the words that tell what a port of a container or Service is for.

var (
	// PlainHTTPPorts says that a port serves HTTP or gRPC which weir can read.
	PlainHTTPPorts = []string{"http", "http2", "h2c", "grpc", "web"}
	// HTTPPorts also has the words for HTTP or gRPC with TLS.
	HTTPPorts = append([]string{"https", "h2", "grpcs"}, PlainHTTPPorts...)

	// AuxiliaryPorts says that a port is not for the application's clients.
	AuxiliaryPorts = []string{"metrics", "prometheus", "prom", "monitoring", "telemetry", "admin", "management", "debug", "pprof", "health", "healthz", "jmx"}
	// LikelyAuxiliaryPorts mostly says the same, but an application can also have such a name, as in pdf-exporter. weir inject
	// does not rely on such a port to wake a workload, and weir still sends requests to it if there is no other.
	LikelyAuxiliaryPorts = []string{"exporter", "metric", "monitor", "healthcheck", "probe", "probes", "livez", "liveness", "ready", "readyz", "readiness"}
)
