package function

// labelSystem is one of the systems whose labels and annotations weir reads, in order of
// precedence.
type labelSystem int

const (
	weir labelSystem = iota
	openfaas
	slimfaas
	numSystems
)

// perSystem has one text for each system.
type perSystem [numSystems]string

const weirPrefix = "weir/"

// functionKeys are the keys that mark a workload as a function. The one of OpenFaaS may have any value.
var functionKeys = perSystem{weirPrefix + "function", "faas_function", "SlimFaas/Function"}

// setting is one row of the table in docs/reference/labels.md.
type setting struct {
	// keys are empty for systems that do not have the setting.
	keys perSystem
	// defaults are values for read. The system whose key marks the workload determines which
	// one applies. If it is empty, the default is the zero value.
	defaults perSystem
	// read stores a value in the parser, or returns what it expected. The value is not empty, and
	// has no space around it.
	read func(p *parser, v rawValue) (expected string)
}

const (
	expectedBool     = "true or false, yes or no, on or off"
	expectedDuration = "a duration such as 90s, 15m, 1h30m, or whole seconds"
)

// settings are read in this order: target depends on type.
var settings = []setting{
	{perSystem{weirPrefix + "min", "com.openfaas.scale.min", "SlimFaas/ReplicasMin"}, perSystem{"1", "1", "0"}, (*parser).readMin},
	{perSystem{weirPrefix + "max", "com.openfaas.scale.max", "SlimFaas/Scale"}, perSystem{"20", "20", "1"}, (*parser).readMax},
	{perSystem{weirPrefix + "type", "com.openfaas.scale.type", ""}, perSystem{string(Capacity), string(RPS), string(Capacity)}, (*parser).readType},
	{perSystem{weirPrefix + "target", "com.openfaas.scale.target", "SlimFaas/NumberParallelRequestPerPod"}, perSystem{}, (*parser).readTarget},
	{perSystem{weirPrefix + "target-proportion", "com.openfaas.scale.target-proportion", ""}, perSystem{"0.90", "0.90", "0.90"}, (*parser).readProportion},
	{perSystem{weirPrefix + "zero", "com.openfaas.scale.zero", ""}, perSystem{}, (*parser).readZero},
	{perSystem{weirPrefix + "zero-after", "com.openfaas.scale.zero-duration", "SlimFaas/TimeoutSecondBeforeSetReplicasMin"}, perSystem{"15m", "15m", "300"}, (*parser).readZeroAfter},
	{perSystem{weirPrefix + "hold-timeout", "", ""}, perSystem{}, (*parser).readHoldTimeout},
	{perSystem{weirPrefix + "gateway-only", "", ""}, perSystem{}, (*parser).readGatewayOnly},
	{perSystem{weirPrefix + "stopped", "", ""}, perSystem{}, (*parser).readStopped},
	{perSystem{weirPrefix + "down-window", "com.openfaas.scale.down.window", ""}, perSystem{}, (*parser).readDownWindow},
	{perSystem{weirPrefix + "at-start", "", "SlimFaas/ReplicasAtStart"}, perSystem{}, (*parser).readAtStart},
	{perSystem{weirPrefix + "concurrency", "", ""}, perSystem{}, (*parser).readConcurrency},
	{perSystem{weirPrefix + "async-concurrency", "", "SlimFaas/NumberParallelRequest"}, perSystem{"", "", "10"}, (*parser).readAsyncConcurrency},
	{perSystem{weirPrefix + "async-per-replica", "", "SlimFaas/NumberParallelRequestPerPod"}, perSystem{"", "", "10"}, (*parser).readAsyncPerReplica},
	{perSystem{weirPrefix + "retry-attempts", "com.openfaas.retry.attempts", ""}, perSystem{"10", "10", "4"}, (*parser).readRetryAttempts},
	{perSystem{weirPrefix + "retry-codes", "com.openfaas.retry.codes", ""}, perSystem{"408,429,500,502,503,504", "408,429,500,502,503,504", "500,502,503"}, (*parser).readRetryCodes},
	{perSystem{weirPrefix + "retry-min-wait", "com.openfaas.retry.min_wait", ""}, perSystem{"10s", "10s", "2s"}, (*parser).readRetryMinWait},
	{perSystem{weirPrefix + "retry-max-wait", "com.openfaas.retry.max_wait", ""}, perSystem{"120s", "120s", "8s"}, (*parser).readRetryMaxWait},
	{perSystem{weirPrefix + "retry-jitter", "com.openfaas.retry.jitter", ""}, perSystem{string(FullJitter), string(FullJitter), string(NoJitter)}, (*parser).readRetryJitter},
	{perSystem{weirPrefix + "depends-on", "", "SlimFaas/DependsOn"}, perSystem{}, (*parser).readDependsOn},
	{perSystem{weirPrefix + "group", "", ""}, perSystem{}, (*parser).readGroup},
	{perSystem{weirPrefix + "schedule", "", "SlimFaas/Schedule"}, perSystem{}, (*parser).readSchedule},
	{perSystem{weirPrefix + "start-with-any", "", "SlimFaas/ReplicasStartAsSoonAsOneFunctionRetrieveARequest"}, perSystem{}, (*parser).readStartWithAny},
	{perSystem{weirPrefix + "cors", "", ""}, perSystem{"false", "false", "true"}, (*parser).readCORS},
	{perSystem{weirPrefix + "upstream-reuse", "", ""}, perSystem{}, (*parser).readUpstreamReuse},
	{perSystem{weirPrefix + "port", "", ""}, perSystem{}, (*parser).readPort},
	{perSystem{weirPrefix + "metrics-port", "", ""}, perSystem{}, (*parser).readMetricsPort},
	{perSystem{weirPrefix + "service", "", ""}, perSystem{}, (*parser).readService},
	{perSystem{weirPrefix + "ready-at-zero", "", ""}, perSystem{}, (*parser).readReadyAtZero},
	{perSystem{weirPrefix + "starting-page", "", ""}, perSystem{}, (*parser).readStartingPage},
	{perSystem{weirPrefix + "ignore-paths", "", ""}, perSystem{}, (*parser).readIgnorePaths},
	{perSystem{weirPrefix + "ignore-peers", "", ""}, perSystem{}, (*parser).readIgnorePeers},
	{perSystem{weirPrefix + "ignore-ports", "", ""}, perSystem{}, (*parser).readIgnorePorts},
	{perSystem{weirPrefix + "busy-while-connected", "", ""}, perSystem{}, (*parser).readBusyWhileConnected},
}
