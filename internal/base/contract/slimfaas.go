package contract

// The headers of an asynchronous call to a function from SlimFaas.
const (
	HeaderSlimFaasElementID = "Slimfaas-Element-Id" // the same in the 202 and in all attempts
	HeaderSlimFaasTryNumber = "Slimfaas-Try-Number" // counts from 0
	HeaderSlimFaasLastTry   = "Slimfaas-Last-Try"   // true or false
)
