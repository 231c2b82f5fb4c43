package server

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/settings"
)

// EnvPrefix is the prefix of all settings. For a Service named weir, Kubernetes sets
// WEIR_PORT, WEIR_SERVICE_HOST and others: no setting may have such a name.
const EnvPrefix = "WEIR"

// loopbackHost is where a local weir opens its default ports.
const loopbackHost = "127.0.0.1"

// Config is the configuration from the environment. internal/base/settings explains the tags, which are also
// the source of docs/reference/weir-settings.md.
type Config struct {
	Provider  string `envconfig:"PROVIDER" oneof:"kubernetes,local" default:"kubernetes" desc:"What runs the functions: kubernetes, or local for processes on this machine."`
	Namespace string `envconfig:"NAMESPACE" desc:"The namespaces to serve, separated by commas, or * for all. A function name without a namespace is looked up in the first one. The default is weir's own namespace. The local provider puts functions without a namespace into this one, or into the namespace named default if it is unset."`
	Stack     string `envconfig:"STACK" desc:"The stack file that defines the functions. Only the local provider uses it."`
	Fwatchdog string `envconfig:"FWATCHDOG" desc:"The path of fwatchdog, which only the local provider needs. By default, weir looks next to its own executable, and then in PATH."`

	Listen          string `envconfig:"LISTEN" default:":8080" desc:"The address of the gateway and the API. With the local provider, the default is 127.0.0.1:8080."`
	MetricsListen   string `envconfig:"METRICS_LISTEN" default:":8082" desc:"The address for /metrics, for profiles, and for other instances of weir. Do not make it public. With the local provider, the default is 127.0.0.1:8082."`
	DashboardListen string `envconfig:"DASHBOARD_LISTEN" desc:"The address of the dashboard. If it is unset, the dashboard is off. The chart, the packages and weir up set 127.0.0.1:8083."`

	BasicAuthUser         string `envconfig:"BASIC_AUTH_USER" default:"admin" desc:"The user name for protected routes and the dashboard."`
	BasicAuthPassword     string `envconfig:"BASIC_AUTH_PASSWORD" desc:"The password for protected routes and the dashboard. If none is set, weir generates one and stores it in WEIR_DATA_DIR/password or ~/.config/weir/password."`
	BasicAuthPasswordFile string `envconfig:"BASIC_AUTH_PASSWORD_FILE" desc:"A file with the password. Trailing line breaks are ignored. A change applies within seconds, except with WEIR_BASIC_AUTH_SECRET. If the file is emptied or deleted, the last password stays."`
	BasicAuthSecret       string `envconfig:"BASIC_AUTH_SECRET" desc:"The name of a Secret in weir's namespace. Its key named password takes precedence over the other password settings. If that key is missing, weir stores the configured password there, or a random one."`

	HoldRequests int           `envconfig:"HOLD_REQUESTS" min:"1" default:"10000" desc:"How many requests may wait for one function. Further ones get 503."`
	HoldBytes    int64         `envconfig:"HOLD_BYTES" min:"1" default:"256Mi" desc:"The total size of the buffered bodies that may wait for one function. Further requests get 503."`
	HoldTimeout  time.Duration `envconfig:"HOLD_TIMEOUT" min:"1ms" default:"2m" desc:"How long a request waits for a replica before it gets 503. The label weir/hold-timeout overrides it."`
	MaxHeader    int64         `envconfig:"MAX_HEADER" min:"1Ki" max:"16Mi" default:"64Ki" desc:"The largest request header. Larger ones get 431."`
	MaxBody      int64         `envconfig:"MAX_BODY" default:"0" desc:"The largest body of a synchronous request. Larger ones get 413. 0 means no limit."`

	ClientTimeout time.Duration `envconfig:"CLIENT_TIMEOUT" default:"60s" desc:"How long a client may stall while it sends or reads before weir disconnects it. Upgraded connections and slow functions are not affected."`
	IdleTimeout   time.Duration `envconfig:"IDLE_TIMEOUT" default:"620s" desc:"How long an idle client connection stays open. Keep it above the idle timeout of your load balancer."`

	DataDir          string `envconfig:"DATA_DIR" desc:"The directory in which a single instance of weir stores asynchronous calls. weir creates and locks it. Without it, weir run and weir up use a directory in ~/.local/state/weir."`
	NatsURL          string `envconfig:"NATS_URL" desc:"NATS servers of one cluster, separated by commas, that store the calls instead of WEIR_DATA_DIR. A URL looks like nats://nats:4222 or tls://nats:4222."`
	NatsCredentials  string `envconfig:"NATS_CREDENTIALS" desc:"A credentials file (.creds) for NATS."`
	NatsUser         string `envconfig:"NATS_USER" desc:"The user name for NATS."`
	NatsPassword     string `envconfig:"NATS_PASSWORD" desc:"The password for NATS."`
	NatsPasswordFile string `envconfig:"NATS_PASSWORD_FILE" desc:"A file with the password for NATS, which weir reads at each connection. Trailing line breaks are ignored."`
	NatsCa           string `envconfig:"NATS_CA" desc:"A PEM file with the CA certificates for NATS. By default, weir uses the system's certificates."`
	NatsCert         string `envconfig:"NATS_CERT" desc:"A PEM file with weir's client certificate. It needs WEIR_NATS_KEY."`
	NatsKey          string `envconfig:"NATS_KEY" desc:"A PEM file with the private key for WEIR_NATS_CERT."`
	NatsDomain       string `envconfig:"NATS_DOMAIN" desc:"The JetStream domain, if WEIR_NATS_URL is a leaf node. The default is the domain of that server."`
	NatsReplicas     int    `envconfig:"NATS_REPLICAS" oneof:"0,1,3,5" default:"0" desc:"How many servers store each call: 1, 3 or 5. With 0, new streams get 3 where the servers allow it, and existing ones keep their number."`
	NatsSync         string `envconfig:"NATS_SYNC" oneof:"interval,always" default:"always" desc:"When the store in WEIR_DATA_DIR is synced to disk. With always, that happens before each 202, so that accepted calls survive a power failure. With interval, it happens every 10 seconds."`
	NatsListen       string `envconfig:"NATS_LISTEN" desc:"An address at which the nats command can reach the store in WEIR_DATA_DIR, without a password."`
	NatsPrefix       string `envconfig:"NATS_PREFIX" desc:"The prefix of streams and subjects. Installations that share NATS servers need different ones. The default is WEIR_RELEASE."`

	AsyncMaxBody    int64         `envconfig:"ASYNC_MAX_BODY" min:"1" max:"32Mi" default:"1Mi" desc:"The largest body of an asynchronous call. Larger ones get 413."`
	AsyncMaxAge     time.Duration `envconfig:"ASYNC_MAX_AGE" min:"1s" default:"24h" desc:"How long a call may wait for a replica before it becomes a dead letter."`
	AsyncMaxTime    time.Duration `envconfig:"ASYNC_MAX_TIME" min:"1s" default:"1h" desc:"The timeout of one attempt. It replaces fwatchdog's default timeouts, but not those that you have set."`
	AsyncMaxCalls   int           `envconfig:"ASYNC_MAX_CALLS" min:"1" default:"2000000" desc:"How many calls may be queued for one function. Further ones get 503."`
	AsyncMaxStore   int64         `envconfig:"ASYNC_MAX_STORE" min:"64Mi" desc:"The total size of all queued calls. A single function can use about nine tenths of it, and calls that do not fit get 503. In addition, dead letters and results may each use a quarter of this size, and results at least 1Gi. The default is 10Gi, or 4Gi with WEIR_NATS_URL. Sizes that you have not set shrink if the NATS account has no room for all their copies."`
	AsyncWindow     time.Duration `envconfig:"ASYNC_WINDOW" min:"1s" default:"10m" desc:"How long weir remembers an Idempotency-Key."`
	AsyncResultTime time.Duration `envconfig:"ASYNC_RESULT_TIME" min:"1s" desc:"How long weir keeps a call's result, if the store has room. The default is WEIR_ASYNC_MAX_AGE, and at least 1h."`
	AsyncResultSize int64         `envconfig:"ASYNC_RESULT_SIZE" min:"0" max:"8Mi" desc:"The largest response body that weir stores as a result, or sends as a callback. The default is WEIR_ASYNC_MAX_BODY, but at least 1Mi, and at most 8Mi or 1/32 of weir's memory limit. A lower value does not apply to callbacks."`

	CallbackAllow       string        `envconfig:"CALLBACK_ALLOW" desc:"Hosts and networks (CIDR), separated by commas, that may receive callbacks although weir would refuse them, such as loopback, or a private network for strangers. A host of weir itself opens all functions without keys to the callbacks of strangers."`
	CallbackDenyPrivate bool          `envconfig:"CALLBACK_DENY_PRIVATE" default:"false" desc:"Refuse callbacks to private networks (10.0.0.0/8, 172.16.0.0/12, 192.168.0.0/16, 100.64.0.0/10, fc00::/7) and to the cluster for all callers, not only for strangers. Callbacks to weir's own functions still work."`
	CallbackTimeout     time.Duration `envconfig:"CALLBACK_TIMEOUT" min:"1ms" default:"30s" desc:"The timeout of one callback request."`
	CallbackConcurrency int           `envconfig:"CALLBACK_CONCURRENCY" min:"1" max:"1024" default:"8" desc:"How many callbacks each instance of weir sends to one host at once. It sends fewer if they are large."`
	CallbackAttempts    int           `envconfig:"CALLBACK_ATTEMPTS" min:"1" default:"10" desc:"How many times weir tries to deliver a callback."`
	CorsOrigins         string        `envconfig:"CORS_ORIGINS" default:"*" desc:"The origins (https://HOST, separated by commas) whose pages may use weir's public routes and functions with weir/cors. * allows all. If you set it, even to *, these pages may also list and wake every other function, call it asynchronously and read its results."`
	Hosts               string        `envconfig:"HOSTS" desc:"Additional host names under which weir is reached, such as an Ingress host, as host or host:port and separated by commas. weir never treats them as the name of a function, and turns a callback to one of them directly into a call. A local weir needs each public name under which its own machine calls its ports. It already knows its own host name, loopback and its addresses, and the chart adds its Service."`

	DrainInterval   time.Duration `envconfig:"DRAIN_INTERVAL" desc:"How long weir still accepts requests after SIGTERM, while /healthz returns 503. The default is 5s, or 0 with the local provider."`
	ShutdownTimeout time.Duration `envconfig:"SHUTDOWN_TIMEOUT" default:"60s" desc:"How long unfinished requests and asynchronous calls may take after WEIR_DRAIN_INTERVAL."`

	Kubeconfig string `envconfig:"KUBECONFIG" desc:"A kubeconfig file. The default is the pod's service account."`
	PodName    string `envconfig:"POD_NAME" desc:"The name of weir's pod, for leader election. The default is the host name."`
	Release    string `envconfig:"RELEASE" default:"weir" desc:"The name of the Lease for leader election. All pods of the installation have it in the label app.kubernetes.io/instance."`

	Services   string `envconfig:"SERVICES" oneof:"off,annotated,all" default:"off" desc:"Which functions wake through their own Kubernetes Services: off, annotated (those with weir/service) or all. weir needs permission to write EndpointSlices; see docs/guides/service.md."`
	PullPolicy string `envconfig:"IMAGE_PULL_POLICY" oneof:"Always,IfNotPresent,Never" default:"Always" desc:"The pull policy of functions that faas-cli deploys: Always, IfNotPresent or Never. It does not apply to images named by digest."`

	IgnorePeers          string `envconfig:"IGNORE_PEERS" desc:"IP addresses or ranges, separated by commas, whose connections every sidecar ignores."`
	PrometheusNamespaces string `envconfig:"PROMETHEUS_NAMESPACES" desc:"Further namespaces, separated by commas, with Prometheus pods whose scrapes the sidecars ignore. weir needs permission to list and watch pods there."`

	LogFormat string   `envconfig:"LOG_FORMAT" oneof:"text,json" default:"text" desc:"The format of the log: text or json."`
	LogLevel  logLevel `envconfig:"LOG_LEVEL" default:"info" desc:"The lowest level to log: debug, info, warn or error. debug logs every request."`

	// corsOriginsSet tells a * that the user has chosen from the default.
	corsOriginsSet bool
	// shutdownTimeoutSet means that the user has chosen ShutdownTimeout, and so has given a container that much time.
	shutdownTimeoutSet bool
	// resultSizeSet is false if AsyncResultSize has no value; see bodyLimits.
	resultSizeSet bool
	// defaultStore is the directory of UseDefaultStore, if it is in use.
	defaultStore string
}

// logLevel is a slog.Level whose error describes the valid values.
type logLevel slog.Level

func (l logLevel) Level() slog.Level { return slog.Level(l) }

func (l *logLevel) UnmarshalText(text []byte) error {
	if (*slog.Level)(l).UnmarshalText(text) != nil {
		return errors.New("one of debug, info, warn, error")
	}
	return nil
}

// minDefaultResultTime applies if WEIR_ASYNC_MAX_AGE is lower, because whoever limits calls does not mean their results.
const minDefaultResultTime = time.Hour

// UseDefaultShutdownTimeout replaces ShutdownTimeout, unless the user has set it.
func (s *Config) UseDefaultShutdownTimeout(d time.Duration) {
	if !s.shutdownTimeoutSet {
		s.ShutdownTimeout = d
	}
}

// ReadConfig reads the settings of this process at its start. The error has a line for every invalid
// variable, with its value and what was expected.
func ReadConfig(env map[string]string) (*Config, error) {
	s := new(Config)
	settings.ClampNumbers(s, EnvPrefix, env)
	used, invalid := settings.LoadFromProcessEnv(s, EnvPrefix, false, env)
	if used["drain_interval"].Value == "" && s.Provider == "kubernetes" {
		s.DrainInterval = defaultDrainInterval
	}
	if used["listen"].Value == "" && s.Provider == "local" {
		s.Listen = loopbackHost + s.Listen
	}
	if used["metrics_listen"].Value == "" && s.Provider == "local" {
		s.MetricsListen = loopbackHost + s.MetricsListen
	}
	if used["nats_sync"].Value == "" && s.NatsURL != "" {
		s.NatsSync = "" // external servers have their own setting
	}
	if used["async_result_time"].Value == "" {
		s.AsyncResultTime = max(s.AsyncMaxAge, minDefaultResultTime)
	}
	s.resultSizeSet = used["async_result_size"].Value != ""
	s.shutdownTimeoutSet = used["shutdown_timeout"].Value != ""
	s.corsOriginsSet = used["cors_origins"].Value != ""
	var errs []error
	for _, err := range invalid {
		errs = append(errs, err)
	}
	s.validate(func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) })
	return s, errors.Join(errs...)
}

// splitList splits a text at its commas, and ignores empty parts.
func splitList(text string) (all []string) {
	for item := range strings.SplitSeq(text, ",") {
		item = strings.TrimSpace(item)
		if item != "" {
			all = append(all, item)
		}
	}
	return all
}
