package watchdog

import (
	"net/http"
	"time"

	"github.com/weir-run/weir/internal/host/resource"
)

// Mode determines how the watchdog passes requests to the handler.
type Mode string

// The modes. ModeInproc is for Go programs that use this package; fwatchdog does
// not support it.
const (
	ModeStreaming   Mode = "streaming"
	ModeSerializing Mode = "serializing"
	ModeHTTP        Mode = "http"
	ModeClassic     Mode = "classic"
	ModeStatic      Mode = "static"
	ModeInproc      Mode = "inproc"
)

// Threshold limits the use of a resource. The zero value means no limit.
type Threshold = resource.Threshold

// ParseThreshold parses a threshold: "90%", "200Mi", "900" or "off".
func ParseThreshold(text string) (Threshold, error) { return resource.ParseThreshold(text) }

// Config configures a Watchdog. The zero value is invalid: start with
// DefaultConfig or FromEnv. Only FromEnv reads environment variables.
//
// The tag envconfig names the variable of a field, and comments refer to other fields by such names. The tags and the first
// paragraph of each comment are the source of docs/reference/fwatchdog-settings.md; internal/base/settings explains the tags.
type Config struct {
	// How the handler gets requests: 'streaming', 'serializing', 'http', 'static' or 'classic'. With a command after '--', the
	// default is 'http'.
	Mode Mode `envconfig:"mode" default:"streaming" classic:"classic"`
	// Command is the handler's program and its arguments. It is empty in the modes
	// static and inproc, and in mode http if the handler is started elsewhere.
	Command []string `ignored:"true"`
	// fromArguments means that Command has followed --.
	fromArguments bool `ignored:"true"`
	// wrapPort is the port of Wrap, or 0.
	wrapPort uint16 `ignored:"true"`
	// Environ is the environment of the handler.
	Environ []string `ignored:"true"`
	// Handler serves the requests of ModeInproc.
	Handler http.Handler `ignored:"true"`
	// ignored are the invalid variables that FromEnv has left to the handler.
	ignored []*ConfigError `ignored:"true"`
	// replica and serverPort are contract.EnvReplica and contract.EnvServerPort. A replica without a mode refuses servers.
	replica       bool   `ignored:"true"`
	refuseServers bool   `ignored:"true"`
	serverPort    string `ignored:"true"`
	// urlNamesPort is contract.EnvURLNamesPort.
	urlNamesPort bool `ignored:"true"`
	// startedByWeirRun is contract.EnvStartedByWeirRun.
	startedByWeirRun bool `ignored:"true"`
	// logMark is contract.EnvLogMark.
	logMark string `ignored:"true"`
	// parentIdleTime is contract.EnvIdleTime.
	parentIdleTime time.Duration `ignored:"true"`

	// Port for requests; 0 selects a free port.
	Port int `envconfig:"port" default:"8080"`
	// Port for '/metrics'; 0 selects a free port.
	MetricsPort int `envconfig:"metrics_port" default:"8081"`
	// IP address of both ports, such as '127.0.0.1'.
	ListenAddress string `envconfig:"listen_address" derived:"all addresses"`
	// Where the handler listens: 'http://host:port', optionally with a base path, or 'unix:///path.sock'.
	UpstreamURL string `envconfig:"http_upstream_url" alias:"upstream_url" derived:"the port that the handler opens" modes:"http"`
	// Directory to serve. Names that begin with a dot are hidden, except '/.well-known/'. So are symbolic links that are
	// absolute or leave the directory.
	StaticPath string `envconfig:"static_path" default:"/home/app/public" modes:"static"`
	// List the files of directories without an 'index.html'.
	StaticListing bool `envconfig:"static_listing" default:"false" modes:"static"`

	// Maximum time to read a request, not counting its wait in the queue; 0 means no limit.
	//
	// ReadTimeout, WriteTimeout and ExecTimeout limit only the time without data while they have
	// the default that DefaultConfig or FromEnv gave them. To limit the total time to exactly that
	// value, pass it to FromEnv, as in "exec_timeout=30s".
	ReadTimeout time.Duration `envconfig:"read_timeout" default:"30s"`
	// Maximum time from passing a request to the handler until the end of the response. It does not apply to upgraded
	// connections and event streams.
	WriteTimeout time.Duration `envconfig:"write_timeout" default:"30s"`
	// Maximum time that a request may run in the handler; 0 means no limit, which is the default for a command after '--'.
	// It does not apply to upgraded connections.
	ExecTimeout time.Duration `envconfig:"exec_timeout" default:"30s" classic:"0"`
	// How long a client may stall while it sends its request or reads the response; 0 means no limit. It does not apply to
	// upgraded connections.
	ClientTimeout time.Duration `envconfig:"client_timeout" default:"60s"`
	// How long new connections are still accepted after SIGTERM. A load balancer needs that time to notice the stop.
	HealthcheckInterval time.Duration `envconfig:"healthcheck_interval" derived:"5s in a pod, else 1s; at most 'write_timeout'"`
	// How long requests may take to finish after 'healthcheck_interval'. If it is unset, asynchronous calls get the pod's
	// grace period, and a server may get its stop signal while requests still run.
	ShutdownTimeout time.Duration `envconfig:"shutdown_timeout" derived:"'write_timeout' if it is set, else the longest of 30s, 'exec_timeout' and 'read_timeout'"`
	// Time between the stop signal and SIGKILL to the handler. If it is unset, a server gets 30s when it goes to sleep, and at
	// a stop also what requests have left of 'shutdown_timeout'.
	KillGrace time.Duration `envconfig:"kill_grace" default:"5s" modes:"streaming, serializing, http, classic"`
	// Stop the handler after this time without requests, and start it again for the next one. 'off' or 0 keeps it running.
	HandlerIdleTimeout time.Duration `envconfig:"handler_idle_timeout" default:"off" modes:"http"`
	// Restart the handler after this many requests; 0 means never. So that replicas do not restart together, each lowers the
	// number by up to 10% at random, and waits while others restart. Probes and light requests do not count.
	HandlerMaxRequests int `envconfig:"handler_max_requests" default:"0" modes:"http"`
	// Start the handler again if it exits after it has answered a request, or hangs or leaks for 'stuck_timeout'. Waiting
	// requests go to the new process. Otherwise fwatchdog exits with the handler.
	HandlerRestart bool `envconfig:"handler_restart" default:"false" modes:"http"`
	// Do not stop a handler as idle while its processes compute, or clients use its own ports or Unix sockets, and do not
	// hibernate it during a transaction. It also applies to the replicas of a local weir, and there to a script's background jobs.
	AwakeWhileBusy bool `envconfig:"awake_while_busy" default:"true" modes:"streaming, serializing, http, classic"`
	// How an idle handler sleeps: 'stop', or 'hibernate' to keep its memory in a file.
	HandlerSleep string `envconfig:"handler_sleep" default:"stop" modes:"http"`
	// Directory for the file that holds the memory of a hibernated handler. It must be on a disk, and not in memory (tmpfs).
	HibernateDir string `envconfig:"hibernate_dir" derived:"the first of 'TMPDIR', '/var/tmp' and '/tmp' that is writable and on a disk" modes:"http"`
	// Stop a handler that has hibernated for this long. It is woken first, so that it can save its data.
	HibernateTimeout time.Duration `envconfig:"hibernate_timeout" default:"off" modes:"http"`
	// Make io_uring unavailable to fwatchdog and the handler, so that Node 22 to 26 can hibernate outside a container. This
	// also sets no_new_privs, so programs such as sudo gain no privileges.
	DenyIOUring bool `envconfig:"deny_io_uring" default:"false" modes:"http"`
	// unset has the timeouts that were not set. One counts as set when a program assigns another
	// value to its field.
	unset defaultedTimeouts `ignored:"true"`

	// MaxInflight is the maximum number of requests in flight; 0 or less means no
	// limit, values above limiter.MaxLimit mean limiter.MaxLimit.
	MaxInflight int `ignored:"true"`
	// AutoInflight adjusts the limit automatically. MaxInflight is then its maximum, and must be positive.
	AutoInflight bool `ignored:"true"`
	// How many requests may wait for a slot. It needs 'max_inflight'.
	MaxQueue int `envconfig:"max_queue" default:"0"`
	// How long a request may wait for a slot or a resource guard before it gets 503; 0 means no limit of its own. Without
	// 'max_queue', a wait for a guard ends after 30s at the latest.
	QueueTimeout time.Duration `envconfig:"queue_timeout" derived:"'exec_timeout'; if that is not set, at least the default of 'shutdown_timeout'"`
	// '/_/ready' returns 429 while more requests than this are waiting.
	ReadyQueue int `envconfig:"ready_queue" derived:"half of 'max_queue'"`
	// Turns on fair queuing in fwatchdog and in weir, so that one client cannot starve the others. The value says what
	// identifies a client: 'address', or a header such as 'Authorization' or 'X-Forwarded-For'. It needs 'max_inflight', and
	// without weir also 'max_queue'.
	FairQueue string `envconfig:"fair_queue"`

	// Requests that need no slot of 'max_inflight': methods, paths or both, such as 'GET, POST /jobs/*/cancel'. '*' matches
	// one segment of a path. At the end of a path, it matches one or more. Up to 256 run at once; further ones need a slot.
	LightRequests string `envconfig:"light_requests" modes:"http, inproc"`
	// Do not count health checks and scrapes as load.
	ExemptProbes bool `envconfig:"exempt_probes" default:"true"`
	// Comma-separated paths whose GET, HEAD and OPTIONS requests are health checks or scrapes, such as '/healthz,/metrics'.
	ExemptProbePaths string `envconfig:"exempt_probe_paths"`
	// Comma-separated parts of User-Agents that send health checks or scrapes, such as 'UptimeRobot,Datadog'.
	ExemptProbeUserAgents string `envconfig:"exempt_probe_user_agents"`

	// Hold back or reject requests that would raise the memory in use above this. 'off' turns off every check of memory,
	// including the pausing of requests and the check of buffered bodies. The default keeps at most 4 GiB free.
	MaxMemory Threshold `envconfig:"max_memory" default:"90%"`
	// Hold back or reject requests while the handler or fwatchdog has more open file descriptors than this.
	MaxFds Threshold `envconfig:"max_fds" default:"90%"`
	// Hold back or reject requests while there are more processes and threads than this.
	MaxPids Threshold `envconfig:"max_pids" default:"90%"`
	// Hold back or reject requests while less disk space than this is free. A percentage also applies to inodes. A read-only
	// file system is never full. The default keeps at most 256 MiB and 16,384 inodes free.
	MinDisk Threshold `envconfig:"min_disk" default:"1%"`
	// A directory on the file system that 'min_disk' applies to.
	DiskPath string `envconfig:"disk_path" derived:"'TMPDIR', or '/tmp'"`
	// Size of 'disk_path' if its file system does not enforce one, such as the 'sizeLimit' of an 'emptyDir'. While less than
	// 'min_disk' of it is free, one request runs at a time. 0 means none.
	DiskSize int64 `envconfig:"disk_size" default:"0"`
	// Fail '/_/health' once a resource has been past its threshold for this long with at most one request running, or once
	// the handler has hung for this long. Kubernetes then restarts the container. With 'handler_restart' or under a
	// local weir, fwatchdog itself restarts a server that hangs. Only 'handler_restart' makes it restart one that has
	// leaked descriptors or processes.
	StuckTimeout time.Duration `envconfig:"stuck_timeout" default:"off"`
	// thresholdsFromEnv distinguishes a threshold that is set to 90% from the default.
	thresholdsFromEnv explicitThresholds `ignored:"true"`

	// Maximum size of a request's header. Larger ones get 431.
	MaxHeader int64 `envconfig:"max_header" default:"64Ki"`
	// Maximum size of a request body, and of a buffered response. 0 means no limit, or 512Mi in the modes that keep bodies in
	// memory.
	MaxBody int64 `envconfig:"max_body" default:"0"`
	// Read the whole request body first, and send it with a Content-Length.
	BufferHTTP bool `envconfig:"http_buffer_req_body" alias:"buffer_http" default:"false" modes:"http"`
	// When to reuse connections to the handler: 'auto', 'on' or 'off'. With 'on', a server that leaves a body unread can give
	// one client another's response.
	Reuse Reuse `envconfig:"upstream_reuse" default:"auto" modes:"http"`
	// Content-Type of responses. If it is unset in mode classic, that of the request is used.
	ContentType string `envconfig:"content_type" default:"application/octet-stream" classic:"" modes:"streaming, serializing, classic"`
	// Pass the request's headers, method, path and query to the process in 'Http_…' variables.
	CGIHeaders bool `envconfig:"cgi_headers" default:"true" modes:"streaming, serializing, classic"`
	// The output begins with CGI's header block, which sets the status and the headers of the response. The process also gets
	// CGI's variables.
	CGIResponse bool `envconfig:"cgi_response" default:"false" modes:"streaming, serializing, classic"`

	// AvoidLoopback is upstream_loopback=false: not even a caller on loopback reaches the handler from there.
	AvoidLoopback bool `ignored:"true"`
	// alwaysLoopback is upstream_loopback=true.
	alwaysLoopback bool `ignored:"true"`

	// Do not tell the handler that a client has left or timed out before the response. Set it for servers that close the
	// connection but keep working, such as Node.js, so that 'max_inflight' and the guards count that work.
	HideDisconnect bool `envconfig:"hide_disconnect" default:"false" modes:"http"`

	// Write no lock file. '-run-healthcheck' then sends a request to the port instead.
	SuppressLock bool `envconfig:"suppress_lock" default:"false"`
	// LockPath is the file that exists while requests are accepted, for exec probes.
	LockPath string `ignored:"true"`
	// A path of the function that must return 200 before '/_/ready' does. A URL such as 'https://shop.example/up' also sets
	// the check's 'Host' and 'X-Forwarded-Proto'.
	ReadyPath string `envconfig:"ready_path"`

	// Add date, time and stream to each line of the handler's output. It has no effect with 'log_format=json'. With '-wrap',
	// the default is 'false'.
	PrefixLogs bool `envconfig:"prefix_logs" default:"true" modes:"streaming, serializing, http, classic"`
	// Longer lines of the handler's output are split after this many bytes; -1 means no limit.
	LogBufferSize int `envconfig:"log_buffer_size" default:"65536" modes:"streaming, serializing, http, classic"`
	// Add the request's 'X-Call-Id' to the access log.
	LogCallID bool `envconfig:"log_callid" alias:"log_call_id" default:"false"`
	// Format of the log: 'text' or 'json'. With 'json', the handler's JSON objects pass unchanged, and its other lines get the
	// fields 'time', 'stream' and 'msg'.
	LogFormat string `envconfig:"log_format" default:"text"`
	// Level of the log: 'info' or 'debug'. With 'debug', fwatchdog also logs each change of the limit that 'max_inflight=auto'
	// chooses.
	LogLevel string `envconfig:"log_level" default:"info"`

	// Require a token from OpenFaaS's issuer for each request.
	JWTAuth bool `envconfig:"jwt_auth" default:"false"`
	// Log the checks of each token.
	JWTAuthDebug bool `envconfig:"jwt_auth_debug" default:"false"`
	// Use the issuer at http://127.0.0.1:8000 instead of http://gateway.openfaas:8080.
	JWTAuthLocal bool `envconfig:"jwt_auth_local" default:"false"`
	// FunctionName is the function that a token must permit.
	FunctionName string `ignored:"true"`
	// FunctionNamespace is the namespace of that function.
	FunctionNamespace string `ignored:"true"`

	// Include the process's stderr in the response instead of the log.
	CombineOutput bool `envconfig:"combine_output" default:"true" modes:"classic"`
	// Log the responses.
	WriteDebug bool `envconfig:"write_debug" default:"false" modes:"classic"`
	// Log the headers of requests.
	DebugHeaders bool `envconfig:"debug_headers" default:"false" modes:"classic"`
	// Pass headers and body to the process as one JSON document.
	MarshalRequest bool `envconfig:"marshal_request" default:"false" modes:"classic"`
}

// DefaultBufferedBody is the maximum size of buffered request and response
// bodies if MaxBody is 0.
const DefaultBufferedBody = 512 << 20
