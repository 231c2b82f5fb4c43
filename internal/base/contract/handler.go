package contract

// Environment variables that a handler gets on a machine and in a cluster, unless the user has set them.
const (
	// EnvGatewayURL is where the handler reaches weir, without a slash at the end. weir's commands read it too.
	EnvGatewayURL = "WEIR_URL"
	// EnvFunctionName is the name of the handler's function, without its namespace.
	EnvFunctionName = "OPENFAAS_NAME"
)

// EnvDefaultGatewayURL repeats EnvGatewayURL if a local weir has set that, and not the user. The commands of weir
// that a handler runs then look at all instances on the machine, as they do in a terminal.
const EnvDefaultGatewayURL = "FWATCHDOG_GATEWAY"
