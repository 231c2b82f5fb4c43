package function

// system is one of the systems whose labels and annotations weir reads, in order of
// precedence.
type system int

const (
	weir system = iota
	openfaas
	slimfaas
	numSystems
)

// perSystem has one text for each system.
type perSystem [numSystems]string

const weirPrefix = "weir/"

// functionKeys are the keys that mark a workload as a function. The one of OpenFaaS may have any value.
var functionKeys = perSystem{weirPrefix + "function", "faas_function", "SlimFaas/Function"}

// setting is one row of the table in docs/LABELS.md.
type setting struct {
	// keys are empty for systems that do not have the setting.
	keys perSystem
	// defaults are values for read. The system whose key marks the workload determines which
	// one applies. If it is empty, the default is the zero value.
	defaults perSystem
	// read stores a value in the parser, or returns what it expected. The value is not empty, and
	// has no space around it.
	read func(p *parser, v value) (expected string)
}

const (
	expectedBool     = "true or false, yes or no, on or off"
	expectedDuration = "a duration such as 90s, 15m, 1h30m, or whole seconds"
)

// settings are read in this order: target depends on type.
var settings = []setting{
	{perSystem{weirPrefix + "min", "com.openfaas.scale.min", "SlimFaas/ReplicasMin"}, perSystem{"1", "1", "0"}, readMin},
	{perSystem{weirPrefix + "max", "com.openfaas.scale.max", "SlimFaas/Scale"}, perSystem{"20", "20", "1"}, readMax},
	{perSystem{weirPrefix + "type", "com.openfaas.scale.type", ""}, perSystem{string(Capacity), string(RPS), string(Capacity)}, readType},
	{perSystem{weirPrefix + "target", "com.openfaas.scale.target", "SlimFaas/NumberParallelRequestPerPod"}, perSystem{}, readTarget},
	{perSystem{weirPrefix + "target-proportion", "com.openfaas.scale.target-proportion", ""}, perSystem{"0.90", "0.90", "0.90"}, readProportion},
	{perSystem{weirPrefix + "zero", "com.openfaas.scale.zero", ""}, perSystem{}, readZero},
	{perSystem{weirPrefix + "zero-after", "com.openfaas.scale.zero-duration", "SlimFaas/TimeoutSecondBeforeSetReplicasMin"}, perSystem{"15m", "15m", "300"}, readZeroAfter},
	{perSystem{weirPrefix + "hold-timeout", "", ""}, perSystem{}, readHoldTimeout},
	{perSystem{weirPrefix + "gateway-only", "", ""}, perSystem{}, readGatewayOnly},
	{perSystem{weirPrefix + "stopped", "", ""}, perSystem{}, readStopped},
	{perSystem{weirPrefix + "down-window", "com.openfaas.scale.down.window", ""}, perSystem{}, readDownWindow},
	{perSystem{weirPrefix + "at-start", "", "SlimFaas/ReplicasAtStart"}, perSystem{}, readAtStart},
	{perSystem{weirPrefix + "concurrency", "", ""}, perSystem{}, readConcurrency},
	{perSystem{weirPrefix + "async-concurrency", "", "SlimFaas/NumberParallelRequest"}, perSystem{"", "", "10"}, readAsyncConcurrency},
	{perSystem{weirPrefix + "async-per-replica", "", "SlimFaas/NumberParallelRequestPerPod"}, perSystem{"", "", "10"}, readAsyncPerReplica},
	{perSystem{weirPrefix + "retry-attempts", "com.openfaas.retry.attempts", ""}, perSystem{"10", "10", "4"}, readRetryAttempts},
	{perSystem{weirPrefix + "retry-codes", "com.openfaas.retry.codes", ""}, perSystem{"408,429,500,502,503,504", "408,429,500,502,503,504", "500,502,503"}, readRetryCodes},
	{perSystem{weirPrefix + "retry-min-wait", "com.openfaas.retry.min_wait", ""}, perSystem{"10s", "10s", "2s"}, readRetryMinWait},
	{perSystem{weirPrefix + "retry-max-wait", "com.openfaas.retry.max_wait", ""}, perSystem{"120s", "120s", "8s"}, readRetryMaxWait},
	{perSystem{weirPrefix + "retry-jitter", "com.openfaas.retry.jitter", ""}, perSystem{string(FullJitter), string(FullJitter), string(NoJitter)}, readRetryJitter},
	{perSystem{weirPrefix + "depends-on", "", "SlimFaas/DependsOn"}, perSystem{}, readDependsOn},
	{perSystem{weirPrefix + "schedule", "", "SlimFaas/Schedule"}, perSystem{}, readSchedule},
	{perSystem{weirPrefix + "start-with-any", "", "SlimFaas/ReplicasStartAsSoonAsOneFunctionRetrieveARequest"}, perSystem{}, readStartWithAny},
	{perSystem{weirPrefix + "cors", "", ""}, perSystem{"false", "false", "true"}, readCORS},
	{perSystem{weirPrefix + "upstream-reuse", "", ""}, perSystem{}, readUpstreamReuse},
	{perSystem{weirPrefix + "port", "", ""}, perSystem{}, readPort},
	{perSystem{weirPrefix + "metrics-port", "", ""}, perSystem{}, readMetricsPort},
	{perSystem{weirPrefix + "service", "", ""}, perSystem{}, readService},
	{perSystem{weirPrefix + "ready-at-zero", "", ""}, perSystem{}, readReadyAtZero},
	{perSystem{weirPrefix + "starting-page", "", ""}, perSystem{}, readStartingPage},
	{perSystem{weirPrefix + "ignore-paths", "", ""}, perSystem{}, readIgnorePaths},
	{perSystem{weirPrefix + "ignore-peers", "", ""}, perSystem{}, readIgnorePeers},
	{perSystem{weirPrefix + "ignore-ports", "", ""}, perSystem{}, readIgnorePorts},
	{perSystem{weirPrefix + "busy-while-connected", "", ""}, perSystem{}, readBusyWhileConnected},
}
