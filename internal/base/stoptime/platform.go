package stoptime

import "time"

// A Platform sends the stop signal, and kills what still runs some time later.
type Platform int

const (
	// Local is a weir on the same machine. It waits for as long as the settings say.
	Local Platform = iota
	// Docker kills after 10 s, like podman and Cloud Run. It also stands for every platform that is not known.
	Docker
	// Fly kills after 5 s, like Nomad.
	Fly
	// ECS kills after 30 s.
	ECS
	// Pod is Kubernetes, which kills after 30 s.
	Pod
)

// PlatformOf recognizes the platform of a container by its environment variables.
func PlatformOf(env map[string]string) Platform {
	switch {
	case env["KUBERNETES_SERVICE_HOST"] != "":
		return Pod
	case env["FLY_MACHINE_ID"] != "", env["NOMAD_ALLOC_ID"] != "":
		return Fly
	case env["ECS_CONTAINER_METADATA_URI_V4"] != "":
		return ECS
	}
	return Docker
}

// HealthcheckInterval returns the default of that setting. A pod's Service learns of a stop only after the signal, whereas other
// platforms stop routing before it. OpenFaaS's 30 s would use up the whole grace period.
func (p Platform) HealthcheckInterval() time.Duration {
	if p == Pod {
		return 5 * time.Second
	}
	return time.Second
}

// signalTime is half of the time until the kill. A pod has more, because it still accepts requests for 5 s.
func (p Platform) signalTime() time.Duration {
	switch p {
	case Pod:
		return 20 * time.Second
	case ECS:
		return 15 * time.Second
	case Fly:
		return 2500 * time.Millisecond
	}
	return 5 * time.Second
}
