package contract

// LogContentType is the media type of a response of /system/logs.
const LogContentType = "application/x-ndjson"

// HeaderError has the code of an error that weir itself has made. Programs read it instead of the text.
const HeaderError = "X-Weir-Error"

// HeaderAPIKey is one of the places for a key of weir/keys.
const HeaderAPIKey = "X-Api-Key"

// The values of HeaderError that the command line acts on.
const (
	ErrorFunctionStopped = "stopped"        // the function's owner has stopped it
	ErrorNoKey           = "no_key"         // the request has no key of the function, or of its callback's receiver
	ErrorPrivate         = "private"        // a stranger has asked for a private function or path
	ErrorCallback        = "callback"       // the callback URL is invalid, or not allowed
	ErrorNoQueue         = "no_queue"       // weir has no store for asynchronous calls
	ErrorQueueFull       = "queue_full"     // the store has no room for the call
	ErrorQueueAway       = "queue_away"     // the store cannot be used at present
	ErrorNoDeadLetter    = "no_dead_letter" // the call is not a dead letter
)
