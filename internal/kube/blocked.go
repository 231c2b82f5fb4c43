package kube

import "fmt"

// startBlocker returns a KeepReason if something would block the next start of a running function, and else "".
func (w *workload) startBlocker() string {
	if w.replicas == 0 {
		return ""
	}
	if w.creation.Reason != "" && w.hasReadyPod() {
		return "Kubernetes refuses to create its pods, so it might not start again; correct the cause that the Event NotStarted names"
	}
	// weir waits for the old pods of one writer. A StatefulSet waits itself, because it reuses their names.
	if !w.oneWriter && w.kind != statefulSets {
		return ""
	}
	const text = "its next start would wait for the pod %s, %s; " +
		"if that lasts, check the pod's node and finalizers, and delete it with --force only if its processes have ended"
	for _, p := range w.pods {
		switch {
		case p.Info.Stopping:
			return fmt.Sprintf(text, p.Info.Name, "which is still terminating")
		case p.UnreachableNode.Name != "":
			return fmt.Sprintf(text, p.Info.Name, "whose node does not report on it")
		}
	}
	return ""
}
