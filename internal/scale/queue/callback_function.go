package queue

import "github.com/weir-run/weir/internal/base/function"

// CallbackFunction returns the function that receives the callbacks to a URL, if that is one of weir's own.
func (q *Queue) CallbackFunction(url string) (ref function.Ref, own bool) {
	r, err := q.callbacks.parseReceiver(url)
	if err != nil {
		return ref, false
	}
	return r.ref, r.own
}
