package function

// labelSystem is one of the systems whose labels and annotations weir reads, in order of
// precedence.
type labelSystem int

const (
	systemWeir labelSystem = iota
	systemOpenFaaS
	systemSlimFaas
	numLabelSystems
)

// perLabelSystem has one text for each system.
type perLabelSystem [numLabelSystems]string

const weirPrefix = "weir/"

// functionMarkerKeys are the keys that mark a workload as a function. The one of OpenFaaS may have any value.
var functionMarkerKeys = perLabelSystem{weirPrefix + "function", "faas_function", "SlimFaas/Function"}

// setting is one row of the table in docs/reference/labels.md.
type setting struct {
	// keys are empty for systems that do not have the setting.
	keys perLabelSystem
	// defaults are values for read. The system whose key marks the workload determines which
	// one applies. If it is empty, the default is the zero value.
	defaults perLabelSystem
	// read stores a value in the parser, or returns what it expected. The value is not empty, and
	// has no space around it.
	read func(p *parser, v rawValue) (expected string)
}

const (
	expectedBool     = "true or false, yes or no, on or off"
	expectedDuration = "a duration such as 90s, 15m, 1h30m, or whole seconds"
)

// settings are read in this order: target depends on type, group-share on group, and starting-page overrides what page implies.
var settings = []setting{
	{perLabelSystem{weirPrefix + "min", "com.openfaas.scale.min", "SlimFaas/ReplicasMin"}, perLabelSystem{"1", "1", "0"}, (*parser).readMinReplicas},
	{perLabelSystem{weirPrefix + "max", "com.openfaas.scale.max", "SlimFaas/Scale"}, perLabelSystem{"20", "20", "1"}, (*parser).readMaxReplicas},
	{perLabelSystem{weirPrefix + "type", "com.openfaas.scale.type", ""}, perLabelSystem{string(ScaleTypeCapacity), string(ScaleTypeRPS), string(ScaleTypeCapacity)}, (*parser).readScaleType},
	{perLabelSystem{weirPrefix + "target", "com.openfaas.scale.target", "SlimFaas/NumberParallelRequestPerPod"}, perLabelSystem{}, (*parser).readTarget},
	{perLabelSystem{weirPrefix + "target-proportion", "com.openfaas.scale.target-proportion", ""}, perLabelSystem{"0.90", "0.90", "0.90"}, (*parser).readTargetUtilization},
	{perLabelSystem{weirPrefix + "zero", "com.openfaas.scale.zero", ""}, perLabelSystem{}, (*parser).readScaleToZero},
	{perLabelSystem{weirPrefix + "zero-after", "com.openfaas.scale.zero-duration", "SlimFaas/TimeoutSecondBeforeSetReplicasMin"}, perLabelSystem{"15m", "15m", "300"}, (*parser).readZeroAfter},
	{perLabelSystem{weirPrefix + "hold-timeout", "", ""}, perLabelSystem{}, (*parser).readHoldTimeout},
	{perLabelSystem{weirPrefix + "sessions", "", ""}, perLabelSystem{}, (*parser).readSessions},
	{perLabelSystem{weirPrefix + "gateway-only", "", ""}, perLabelSystem{}, (*parser).readGatewayOnly},
	{perLabelSystem{weirPrefix + "discard-data", "", ""}, perLabelSystem{}, (*parser).readDiscardData},
	{perLabelSystem{weirPrefix + "stopped", "", ""}, perLabelSystem{}, (*parser).readStopped},
	{perLabelSystem{weirPrefix + "down-window", "com.openfaas.scale.down.window", ""}, perLabelSystem{}, (*parser).readScaleDownWindow},
	{perLabelSystem{weirPrefix + "at-start", "", "SlimFaas/ReplicasAtStart"}, perLabelSystem{}, (*parser).readReplicasAtStart},
	{perLabelSystem{weirPrefix + "concurrency", "", ""}, perLabelSystem{}, (*parser).readConcurrency},
	{perLabelSystem{weirPrefix + "async-concurrency", "", "SlimFaas/NumberParallelRequest"}, perLabelSystem{"", "", "10"}, (*parser).readAsyncConcurrency},
	{perLabelSystem{weirPrefix + "async-per-replica", "", "SlimFaas/NumberParallelRequestPerPod"}, perLabelSystem{"", "", "10"}, (*parser).readAsyncPerReplica},
	{perLabelSystem{weirPrefix + "async-rate", "", ""}, perLabelSystem{}, (*parser).readAsyncRate},
	{perLabelSystem{weirPrefix + "retry-attempts", "com.openfaas.retry.attempts", ""}, perLabelSystem{"10", "10", "4"}, (*parser).readRetryAttempts},
	{perLabelSystem{weirPrefix + "retry-codes", "com.openfaas.retry.codes", ""}, perLabelSystem{"408,429,500,502,503,504", "408,429,500,502,503,504", "500,502,503"}, (*parser).readRetryCodes},
	{perLabelSystem{weirPrefix + "retry-min-wait", "com.openfaas.retry.min_wait", ""}, perLabelSystem{"10s", "10s", "2s"}, (*parser).readRetryMinWait},
	{perLabelSystem{weirPrefix + "retry-max-wait", "com.openfaas.retry.max_wait", ""}, perLabelSystem{"120s", "120s", "8s"}, (*parser).readRetryMaxWait},
	{perLabelSystem{weirPrefix + "retry-jitter", "com.openfaas.retry.jitter", ""}, perLabelSystem{string(FullJitter), string(FullJitter), string(NoJitter)}, (*parser).readRetryJitter},
	{perLabelSystem{weirPrefix + "depends-on", "", "SlimFaas/DependsOn"}, perLabelSystem{}, (*parser).readDependsOn},
	{perLabelSystem{weirPrefix + "group", "", ""}, perLabelSystem{}, (*parser).readGroup},
	{perLabelSystem{weirPrefix + "group-share", "", ""}, perLabelSystem{}, (*parser).readGroupShare},
	{perLabelSystem{weirPrefix + "schedule", "", "SlimFaas/Schedule"}, perLabelSystem{}, (*parser).readSchedule},
	{perLabelSystem{AwakeAnnotation, "", ""}, perLabelSystem{}, (*parser).readWorkingHours},
	{perLabelSystem{weirPrefix + "start-with-any", "", "SlimFaas/ReplicasStartAsSoonAsOneFunctionRetrieveARequest"}, perLabelSystem{}, (*parser).readStartWithAny},
	{perLabelSystem{weirPrefix + "cors", "", ""}, perLabelSystem{"false", "false", "true"}, (*parser).readCORS},
	{perLabelSystem{KeysAnnotation, "", ""}, perLabelSystem{}, (*parser).readKeys},
	{perLabelSystem{OwnerKeysAnnotation, "", ""}, perLabelSystem{}, (*parser).readOwnerKeys},
	{perLabelSystem{weirPrefix + "upstream-reuse", "", ""}, perLabelSystem{}, (*parser).readUpstreamReuse},
	{perLabelSystem{weirPrefix + "port", "", ""}, perLabelSystem{}, (*parser).readPort},
	{perLabelSystem{weirPrefix + "metrics-port", "", ""}, perLabelSystem{}, (*parser).readMetricsPort},
	{perLabelSystem{ListenAnnotation, "", ""}, perLabelSystem{}, (*parser).readListen},
	{perLabelSystem{weirPrefix + "service", "", ""}, perLabelSystem{}, (*parser).readService},
	{perLabelSystem{weirPrefix + "ready-at-zero", "", ""}, perLabelSystem{}, (*parser).readReadyAtZero},
	{perLabelSystem{PageAnnotation, "", ""}, perLabelSystem{}, (*parser).readPage},
	{perLabelSystem{weirPrefix + "starting-page", "", ""}, perLabelSystem{}, (*parser).readStartingPage},
	{perLabelSystem{weirPrefix + "ignore-paths", "", ""}, perLabelSystem{}, (*parser).readIgnorePaths},
	{perLabelSystem{weirPrefix + "ignore-peers", "", ""}, perLabelSystem{}, (*parser).readIgnorePeers},
	{perLabelSystem{weirPrefix + "ignore-ports", "", ""}, perLabelSystem{}, (*parser).readIgnorePorts},
	{perLabelSystem{weirPrefix + "busy-while-connected", "", ""}, perLabelSystem{}, (*parser).readBusyWhileConnected},
}
