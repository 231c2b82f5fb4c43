package contract

// Environment variables that a handler gets on a machine and in a cluster, unless the user has set them.
const (
	// EnvGatewayURL is where the handler reaches weir, without a slash at the end. It is not WEIR_URL, which would hide
	// the value that a program has for weir's commands in its image or its .env file.
	EnvGatewayURL = "WEIR_GATEWAY_URL"
	// EnvFunctionName is the name of the handler's function, without its namespace.
	EnvFunctionName = "OPENFAAS_NAME"
)

const (
	// HeaderProgressURL is where the handler of an asynchronous call may post its progress. Only weir sets it.
	HeaderProgressURL = "X-Weir-Progress-Url"
	// ProgressPath is the path of that URL, before its token. It has weir's name, because a route takes its path away from web apps.
	ProgressPath = "/weir-progress/"
)
