package contract

import (
	"net/http"
	"strings"
)

// Neither program counts health checks and scrapes of a function's own paths as load.

const (
	// HeaderHealthCheck marks a request that a gateway has not counted, so that fwatchdog does not count it either. In
	// a response it means that the gateway has answered in place of the function, or fwatchdog in place of a sleeping handler.
	HeaderHealthCheck = "X-Weir-Monitor"
	// HeaderScrapeTimeout identifies programs that contain Prometheus' scraper, such as the distributions of
	// the OpenTelemetry Collector. Each has another User-Agent.
	HeaderScrapeTimeout = "X-Prometheus-Scrape-Timeout-Seconds"
	// GRPCHealthPath is the method that gRPC probes call.
	GRPCHealthPath = "/grpc.health.v1.Health/Check"
	// GRPCServingResponse is an uncompressed message of two bytes: a HealthCheckResponse with the status SERVING.
	GRPCServingResponse = "\x00\x00\x00\x00\x02\x08\x01"
)

// healthCheckUserAgents are the beginnings of the User-Agents of health checkers and scrapers.
var healthCheckUserAgents = [...]string{
	"kube-probe/",
	"Prometheus/", "Blackbox Exporter/", "Blackbox-Exporter/", "vm_promscrape", "Alloy/", "GrafanaAgent/", "otelcol",
	"ELB-HealthChecker/", "Amazon-Route53-Health-Check-Service",
	"GoogleHC/", "GoogleStackdriverMonitoring-UptimeChecks",
	"Load Balancer Agent", "Edge Health Probe", "Azure Traffic Manager Endpoint Monitor", "HealthCheck/",
	"Envoy/HC", "Consul Health Check", "Uptime-Kuma/", "grpc_health_probe",
}

// MayBeHealthCheck reports whether r has the form of a health check or scrape: a GET, HEAD or OPTIONS without a body or
// Upgrade, or a gRPC health check. A browser's preflight needs the function's own answer. path is the one that the function gets.
func MayBeHealthCheck(r *http.Request, path string) bool {
	switch r.Method {
	case http.MethodGet, http.MethodHead:
		return r.ContentLength == 0 && r.Header["Upgrade"] == nil
	case http.MethodOptions:
		return r.ContentLength == 0 && r.Header["Upgrade"] == nil && r.Header["Access-Control-Request-Method"] == nil
	case http.MethodPost:
		return r.ProtoMajor == 2 && path == GRPCHealthPath && r.Header["Upgrade"] == nil
	}
	return false
}

// FromHealthChecker reports whether the header of r is that of a well-known health checker. Anybody can send one.
func FromHealthChecker(r *http.Request) bool {
	if agent := r.Header["User-Agent"]; len(agent) > 0 && agent[0] != "" {
		for _, prefix := range &healthCheckUserAgents {
			if agent[0][0] == prefix[0] && strings.HasPrefix(agent[0], prefix) {
				return true
			}
		}
	} else if r.Method == http.MethodOptions && r.Host == "" { // HAProxy's option httpchk
		return true
	}
	return r.Method != http.MethodPost && r.Header[HeaderScrapeTimeout] != nil
}
