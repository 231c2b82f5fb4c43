package inject

import (
	"cmp"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/weir-run/weir/internal/kube/kubespec"
)

// What a workload is for: a server, a database or broker, a worker, or a controller.

// wholeWordPattern matches a name that has one of the alternatives as a whole word.
func wholeWordPattern(alternatives ...string) *regexp.Regexp {
	return regexp.MustCompile(`(?i)(^|[^a-z])(` + strings.Join(alternatives, "|") + `)([^a-z]|$)`)
}

var (
	httpPortName = wholeWordPattern(kubespec.HTTPPorts...)
	// auxiliaryPortPattern matches the ports that are not for the application's clients.
	auxiliaryPortPattern = wholeWordPattern(slices.Concat(kubespec.AuxiliaryPorts, kubespec.LikelyAuxiliaryPorts)...)

	// databasePorts are those of MySQL, PostgreSQL, SQL Server, Oracle, Redis, Memcached, MongoDB, Cassandra, CouchDB,
	// CockroachDB, Neo4j, Elasticsearch, etcd, ZooKeeper, AMQP, MQTT, ActiveMQ, Kafka and NATS.
	databasePorts       = []int{3306, 5432, 1433, 1521, 6379, 11211, 27017, 9042, 5984, 26257, 7687, 9200, 2379, 2181, 5672, 5671, 1883, 8883, 61616, 9092, 4222}
	databasePortPattern = regexp.MustCompile(`^(tcp-)?(` + databaseProducts + `|amqps?|mqtts?|memcache)$`)
	// databaseImagePattern matches the last part of an image's name. Only editions may surround the product, because
	// kafka-consumer or mongo-express is a client.
	databaseImagePattern = regexp.MustCompile(`^((cp|eclipse|apache|percona|docker)-)?(` + databaseProducts + `)` +
		`(-?(\d+|server|stack|cluster|ha|galera|repmgr|sharded|community|enterprise|ce|oss|classic|artemis|alpine|native|streaming))*$`)
	// dbProxyImagePattern matches programs that have the port of a database, but not its data.
	dbProxyImagePattern = regexp.MustCompile(`proxy|bouncer|pgpool|pgcat|router|envoy|tunnel|socat|exporter`)

	leaderElectionFlagPattern = regexp.MustCompile(`(^|\s)--?((enable-)?leader-elect|election-id)`)
	// discoveryResources are the resources that ordinary servers watch for their settings and their peers.
	discoveryResources = []string{"configmaps", "secrets", "pods", "services", "endpoints", "endpointslices"}
)

const databaseProducts = `postgres(ql)?|postgis|pgvector|timescaledb|spilo|mysql|mariadb|percona|mssql|cockroach(db)?|clickhouse|influxdb|` +
	`mongo(db)?|cassandra|scylla(db)?|couchdb|couchbase|neo4j|arangodb|elasticsearch|opensearch|solr|meilisearch|qdrant|minio|` +
	`redis|valkey|keydb|dragonfly|memcached|etcd|zookeeper|rabbitmq|kafka|redpanda|nats|pulsar|activemq|mosquitto|emqx`

// imageName returns the name of a container's program: redis for docker.io/bitnami/redis:7, mssql for mssql/server.
func imageName(c *node) string {
	reference, _, _ := strings.Cut(c.get("image").String(), "@")
	name, _, _ := strings.Cut(path.Base(reference), ":")
	if name == "server" {
		return path.Base(path.Dir(reference))
	}
	return name
}

func isTCP(port *node) bool {
	return port.get("protocol").isMissingOrNull() || port.get("protocol").String() == "TCP"
}

// clientPorts returns the TCP ports of a container, without those for metrics, health checks and the API server.
func clientPorts(c *node) []*node {
	return filter(c.get("ports").list(), func(port *node) bool {
		name, n := port.get("name").String(), port.get("containerPort").int()
		admission := strings.Contains(name, "webhook") && n%1000 == 443 || n == 10250
		return isTCP(port) && !auxiliaryPortPattern.MatchString(name) && !admission && !strings.HasSuffix(imageName(c), "exporter")
	})
}

func hasDatabasePort(c *node) bool {
	return slices.ContainsFunc(clientPorts(c), func(port *node) bool {
		name, n := port.get("name").String(), port.get("containerPort").int()
		return databasePortPattern.MatchString(name) || slices.Contains(databasePorts, n) && (n == 9200 || !httpPortName.MatchString(name))
	})
}

// databaseContainers returns the containers that are databases or brokers.
func (w *workload) databaseContainers() []*node {
	all := w.longRunningContainers()
	return filter(all, func(c *node) bool {
		// A further container with a command and without ports only uses the tools of the image, as for a backup.
		tool := c != all[0] && !c.get("command").isMissingOrNull() && len(clientPorts(c)) == 0
		return databaseImagePattern.MatchString(imageName(c)) && !tool || hasDatabasePort(c) && !dbProxyImagePattern.MatchString(imageName(c))
	})
}

// hasLongLivedConnections reports whether clients keep connections to the workload that must not be cut while they are idle.
// A proxy for a database has such clients too, unless it is only a sidecar.
func (w *workload) hasLongLivedConnections() bool {
	others := filter(w.longRunningContainers(), func(c *node) bool { return !hasDatabasePort(c) && len(clientPorts(c)) > 0 })
	return len(w.databaseContainers()) > 0 || len(others) == 0 && slices.ContainsFunc(w.appContainers()[:1], hasDatabasePort)
}

// whyMayNotWake says why connections may not start the workload again when it has work, or returns "".
func (w *workload) whyMayNotWake() string {
	const never = "nothing would wake it at zero, because "
	services, isDatabase := w.services(), len(w.databaseContainers()) > 0
	withAddress := filter(services, func(s *node) bool { return s.get("spec", "clusterIP").String() != "None" })
	// Exporters have the ports from 9001 on. A server often has its metrics on its main port.
	scraped := w.node.get("spec", "template", "metadata", "annotations", "prometheus.io/port").int()
	forClients := func(port *node) bool {
		return port.get("containerPort").int() != scraped || scraped <= 9000 || httpPortName.MatchString(port.get("name").String())
	}
	switch controller := w.whyLooksLikeController(); {
	case !isDatabase && controller != "":
		return "its work would stop at zero, because " + controller
	case len(w.allServices) == 0: // its Service may be elsewhere, and declaring ports is optional
		if !isDatabase && !slices.ContainsFunc(w.longRunningContainers(), func(c *node) bool { return slices.ContainsFunc(clientPorts(c), forClients) }) {
			return "the input has no Services, and it declares no TCP port for clients: add its Service to the input, to show that it has callers"
		}
	case len(services) == 0:
		return never + "no Service in the input selects its pods"
	case len(withAddress) == 0:
		return never + fmt.Sprintf("its Services are headless, such as %.253q, and weir gets no connections to those", nameOf(services[0]))
	case !slices.ContainsFunc(withAddress, w.hasClientPort):
		return never + fmt.Sprintf("its Services have no TCP port, or only ports for metrics and health checks, such as %.253q", nameOf(withAddress[0]))
	}
	return ""
}

// hasClientPort reports whether a Service has a port for the clients of the workload.
func (w *workload) hasClientPort(service *node) bool {
	if name := nameOf(service); name != w.name && strings.HasSuffix(name, "-metrics") {
		return false
	}
	return slices.ContainsFunc(service.get("spec", "ports").list(), func(port *node) bool {
		target := cmp.Or(port.get("targetPort").String(), port.get("port").String())
		isTarget := func(p *node) bool {
			return p.get("name").String() == target || p.get("containerPort").String() == target
		}
		for _, c := range w.longRunningContainers() {
			if slices.ContainsFunc(c.get("ports").list(), isTarget) && !slices.ContainsFunc(clientPorts(c), isTarget) {
				return false
			}
		}
		return isTCP(port) && !auxiliaryPortPattern.MatchString(port.get("name").String())
	})
}

// whyLooksLikeController returns the sign that the workload has work without clients, whatever ports it has, or "".
func (w *workload) whyLooksLikeController() string {
	if component := w.podLabels().get("app.kubernetes.io/component").String(); slices.Contains([]string{"controller", "operator", "worker"}, component) {
		return "its labels call it the " + component
	}
	for _, c := range w.appContainers() {
		if flag := leaderElectionFlagPattern.FindString(strings.Join(slices.Concat(c.get("command").strings(), c.get("args").strings()), " ")); flag != "" {
			return "it has the flag " + strings.TrimSpace(flag) + " of Kubernetes controllers"
		}
	}
	for _, service := range w.services() {
		if len(w.relatedObjects(indexCalledByAPIServer, nameOf(service))) > 0 {
			return "it is a webhook or an extension of the API server, which does not wait for a start"
		}
	}
	for _, rule := range w.permissions() {
		verbs := rule.get("verbs").strings()
		for _, r := range rule.get("resources").strings() {
			if r == "leases" || (slices.Contains(verbs, "watch") || slices.Contains(verbs, "*")) && !slices.Contains(discoveryResources, r) && !strings.Contains(r, "/") {
				return fmt.Sprintf("its service account has a controller's rights for %.80q", r)
			}
		}
	}
	return ""
}
