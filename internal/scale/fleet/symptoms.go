package fleet

import (
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

// Symptoms are the signs of trouble that only the leader's autoscaler can see, because they need the past or all instances.
// They change no decision. api.API.Health judges them.
type Symptoms struct {
	// Fault is nil unless replicas fail, or have failed and none has worked since.
	Fault *Fault `json:"fault,omitempty"`
	// AwaitsNode: a pod waits for a node, which may yet come. Later that is a Fault.
	AwaitsNode bool `json:"awaitsNode,omitempty"`
	// ReplicaProblem describes a failed version, or else the most urgent fault of replicas that have started, with its remedy.
	ReplicaProblem string `json:"replicaProblem,omitempty"`
	// Failing: too many requests have failed, and nothing shows that this is over.
	Failing bool `json:"failing,omitempty"`
	// Overloaded: replicas that serve have lately rejected requests, or keep them waiting at the maximum.
	Overloaded bool `json:"overloaded,omitempty"`
	// RepairedAt is when the function last got a new revision, or started after it could not. Earlier failures are over.
	RepairedAt time.Time `json:"repairedAt,omitzero"`
}

// FaultKind names a Fault for people.
type FaultKind string

// The kinds of a Fault. The first two last until a replica works.
const (
	FaultCannotStart FaultKind = "Cannot start"
	FaultCrashes     FaultKind = "Keeps crashing"
	FaultDown        FaultKind = "Replica down"
	FaultNotReady    FaultKind = "Not ready"
	FaultNoNode      FaultKind = "Waiting for a node"
)

// Fault says why a replica does not serve, if that does not pass by itself. Only the function's owner may see it.
type Fault struct {
	Kind FaultKind `json:"kind"`
	Text string    `json:"text"`
	// Output is that of the process that has ended. Only a local provider has it, so other instances need not get it.
	Output function.Output `json:"-"`
}
