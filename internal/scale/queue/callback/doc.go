// Package callback sends the result of an asynchronous call to the URL that its client has named in X-Callback-Url.
//
// Any client can choose that URL, and weir connects to it from inside the network. A Client therefore checks twice:
// CheckURL rejects a bad URL when the call is accepted, and Post checks each address after the DNS lookup. Config says
// which addresses are allowed.
//
// A URL may also name one of weir's own functions. Such a callback does not use the network: Receiver.AsCall turns it
// into a call of that function.
//
// The package makes single attempts. Package queue stores the callbacks that wait, and retries those that fail.
package callback
