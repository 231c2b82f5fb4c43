package stoptime

import "time"

// A Platform sends the stop signal, and kills what still runs some time later.
type Platform struct {
	// HealthcheckInterval is the default of that setting.
	HealthcheckInterval time.Duration
	// signal is the deadline for the server's signal: half of the time until the kill. 0 means none.
	signal time.Duration
}

var (
	// Local is a weir on the same machine. It waits for as long as the settings say.
	Local = Platform{}
	// Docker kills after 10 s, like podman and Cloud Run. It also stands for every platform that is not known.
	Docker = Platform{HealthcheckInterval: time.Second, signal: 5 * time.Second}
	// Fly kills after 5 s, like Nomad.
	Fly = Platform{HealthcheckInterval: time.Second, signal: 2500 * time.Millisecond}
	// ECS kills after 30 s.
	ECS = Platform{HealthcheckInterval: time.Second, signal: 15 * time.Second}
	// Pod kills after 30 s too. But its Service learns of the stop only after the signal, so requests arrive and end later.
	Pod = Platform{HealthcheckInterval: 5 * time.Second, signal: 20 * time.Second}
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
