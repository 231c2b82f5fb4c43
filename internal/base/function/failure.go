package function

// StartFailure returns why no pod of the function is expected to start, or "" if one may: all pods
// that are not stopping have a Failure. Clients may see it.
func (f *Function) StartFailure() (failure string) {
	if f.Replicas == 0 {
		return ""
	}
	for i := range f.Pods {
		switch p := &f.Pods[i]; {
		case p.Stopping:
		case p.Failure == "":
			return ""
		default:
			failure = p.Failure
		}
	}
	return failure
}
