package fleet

import "github.com/weir-run/weir/internal/base/function"

// openFaaSNamespace is the namespace that faas-cli and OpenFaaS's SDK add to names without one when
// they call a function.
const openFaaSNamespace = "openfaas-fn"

// Find returns the function that a name in a URL means, or nil.
func (f *Fleet) Find(ref function.Ref, defaultNamespace string) *Entry {
	e := f.Get(ref)
	if e == nil && ref.Namespace == openFaaSNamespace {
		e = f.Get(function.Ref{Name: ref.Name, Namespace: defaultNamespace})
	}
	return e
}
