// Package capacity decides which replicas on one machine may start or wake, and which functions sleep early for them.
// Replicas wait in one queue for three things: their share of a group, the replica quota, and memory. Decide is a
// pure function. docs/guides/many-apps.md describes its rules for users.
//
// Programs whose memory usage is unknown start one after another unless memory is plentiful, because each may need more
// than estimated. A program that is still starting is not preempted for memory, because it may be migrating its data. No
// function is preempted for replicas beyond another one's minimum, or for a restart after a failure unless a request
// needs it.
package capacity

import "time"

// Snapshot is the machine at one moment. All sizes are bytes.
type Snapshot struct {
	// Measured is false if the memory is unknown. Nothing waits for memory then.
	Measured bool
	// Free is the memory below the nearest limit, and Swap what the kernel can move away before it kills.
	Free, Swap int64
	// Typical is the median size of the functions that have run, or 0.
	Typical int64
	// MaxAwake is how many replicas may be awake.
	MaxAwake int
	// Disks has the free space for hibernation, by Replica.Disk.
	Disks map[uint64]int64
	// Replicas are in the order in which they have joined the queue.
	Replicas []Replica
}

// Phase is what the program of a replica does.
type Phase int

const (
	PhaseNoProcess Phase = iota // the replica has no process
	PhaseAsleep                 // the program hibernates, or fwatchdog has stopped it
	PhaseStarting               // it starts or wakes
	PhaseRunning
	PhaseStopping // it stops, or is being preempted
)

// Awake reports whether the program has its memory.
func (p Phase) Awake() bool { return p >= PhaseStarting }

// Replica is a replica that has a process, or waits for one.
type Replica struct {
	Function, Group string
	// Share is what it holds of its group. With 0, the replicas of its function hold the whole group together.
	Share Share
	Phase Phase
	// Age is the time in this phase, and StartTime how long its start has taken, or 0 until it is ready.
	Age, StartTime time.Duration
	// Stopping: it ends. If it hibernates, it wakes first in order to save.
	Stopping bool
	// AwaitsFirstRequest: it has yet to serve the request for which it was started. Grows: it has yet to reach its size.
	AwaitsFirstRequest, Grows bool
	// Steady is for how long it has been seen in this phase without growing. While it starts, it must not compute either.
	Steady time.Duration

	// Used is what it holds now. Peak and Least are its largest and smallest measured size when it is awake, and
	// Requested is what its owner has declared. These three are 0 if they are unknown.
	Used, Peak, Least, Requested int64
	// Dependencies is what the dependencies of a sleeper need in order to run beside it.
	Dependencies int64
	// Stored is the size of its file on Disk while it hibernates. Disk is 0 if it never does.
	Stored int64
	Disk   uint64

	// Preemptible: its function may sleep early, and may be refused. InUse: that function or one of its dependents is in use.
	Preemptible, InUse bool
	// Needed: a dependent has to sleep first. Urgent: a dependent is awake, and may wait for it.
	Needed, Urgent bool
	// AwaitedInGroup: a dependent in its group cannot serve its first request without it, and keeps its share until then.
	AwaitedInGroup bool
	// Paused: the new requests of its function are held back.
	Paused bool
	// JustUsed: its function has not had contract.MinIdleBeforePreempt since its last response, so it cannot be preempted yet.
	JustUsed bool
	// Idle is the time since the last use of its function.
	Idle time.Duration

	// Waits means that the replica is in the queue. Its phase is then PhaseNoProcess or PhaseAsleep.
	Waits bool
	// Extra: nobody needs it now, as when its function has its minimum without it. Replaces: an old replica serves until it has started.
	Extra, Replaces bool
	// Failed: the last start of its function has failed, and nothing may sleep for it yet. Took is the most memory
	// that the failed starts have taken.
	Failed bool
	Took   int64
	// Stalled is the time since the queue before it has advanced, and WaitTimeout the limit for that.
	Stalled, WaitTimeout time.Duration
}

// Shortage is what a replica waits for.
type Shortage int

const (
	ShortageMemory Shortage = iota
	ShortageReplicaQuota
	ShortageGroupLock
	ShortageDisk
	ShortageRetryBackoff // the end of Replica.Failed
)

// Action is the kind of a Step.
type Action int

// Each replica in the queue gets exactly one of these.
const (
	ActionAdmit      Action = iota
	ActionOvercommit        // admit it although it may not fit
	ActionWait              // it stays in the queue
	ActionRefuse            // its requests fail
	ActionReplace           // it waits, and the replica that it replaces stops first
)

// These apply to all replicas of a function.
const (
	ActionPreempt      Action = iota + ActionReplace + 1 // sleep, unless fwatchdog finds it in use
	ActionDrain                                          // hold new requests back, and stop after the running ones and the quiet time
	ActionStop                                           // stop a sleeper
	ActionHoldRequests                                   // hold new requests back, so that it gets its quiet time
)

// Step is one thing to do. Replica and For are indexes of Snapshot.Replicas.
type Step struct {
	Action  Action
	Replica int
	// For is the replica that gains from the step. For one that waits for the ShortageGroupLock, it is one that holds the group
	// or has its turn before, or the replica itself if it has no claim to a share.
	For      int
	Shortage Shortage
}

const (
	// backfillDelay is how long the queue stands still for a start, a first request or a stop. After that, replicas
	// that fit may pass one that does not.
	backfillDelay = 5 * time.Second
	// overcommitAfter limits the wait of a replica that may fit although busy functions leave it too little.
	overcommitAfter = 30 * time.Second
	// minGroupLockTime is how long a busy member of a group keeps the lock while another one waits. Frequent short requests
	// keep a function's memory or share of the replica quota for as long.
	minGroupLockTime = 10 * time.Second
	// A fifth of the memory stays free for requests and for the programs' code. Without half of that,
	// fwatchdog's guard holds requests back.
	memoryReserveDivisor = 5
	// maxMemoryReserve is likewise twice the most that the guard keeps free by default.
	maxMemoryReserve = 8 << 30
	// A program that has never run gets an eighth of the memory, but at most maxSizeGuess.
	sizeGuessDivisor, maxSizeGuess = 8, 128 << 20
	// Such programs may all be far larger, so as many grow at a time as can get firstStartMemory each, but at least one.
	// One that is ready, and steady for steadyMemoryTime, lets the next one start. Before it is ready, that takes backfillDelay:
	// a launcher script stays small for a while.
	firstStartMemory, steadyMemoryTime = 512 << 20, 500 * time.Millisecond
	// Sleepers may keep a third of the memory when it is short.
	sleeperMemoryDivisor = 3
)
