package leases

import (
	"context"
	"sync/atomic"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coordinationclient "k8s.io/client-go/kubernetes/typed/coordination/v1"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"

	"github.com/weir-run/weir/internal/kube/client"
)

// If the leader crashes, another instance of weir takes over within 14 s: the others check the
// Lease every 1.5 to 3.3 s, and wait for LeaderLeaseDuration after the last renewal that
// they have seen.
const (
	// LeaderLeaseDuration is how long the leader's Lease is valid after a renewal.
	LeaderLeaseDuration = 7 * time.Second
	// renewDeadline is how long the leader tries to renew before it gives up. It is
	// shorter than LeaderLeaseDuration, so that there are never two leaders.
	renewDeadline = 5 * time.Second
	retryPeriod   = 1500 * time.Millisecond
	// requestTimeout is the timeout of one request, so that a hanging request can be
	// repeated before renewDeadline.
	requestTimeout = 3 * time.Second
)

// Election elects the leader by a Lease.
type Election struct {
	cfg Config
	// OnElected is called each time this instance becomes the leader. It must not
	// block.
	OnElected func()
	// term is done when this instance is no longer the leader. renewed is the time just before
	// the last successful renewal.
	term    atomic.Pointer[context.Context]
	renewed atomic.Pointer[time.Time]
}

// NewElection returns an Election. The caller sets OnElected before Run.
func NewElection(cfg Config) *Election {
	return &Election{cfg: cfg}
}

// IsLeader reports whether this instance holds the Lease. It also checks the time of the last renewal: a process that was suspended
// for longer than LeaderLeaseDuration is no longer the leader, although its term is not
// done yet.
func (e *Election) IsLeader() bool {
	term, renewed := e.term.Load(), e.renewed.Load()
	return term != nil && (*term).Err() == nil && renewed != nil && time.Since(*renewed) < LeaderLeaseDuration
}

// Run takes part in the election until ctx is done, and then releases the Lease.
func (e *Election) Run(ctx context.Context, api coordinationclient.LeasesGetter) {
	for ctx.Err() == nil {
		elector, err := leaderelection.NewLeaderElector(leaderelection.LeaderElectionConfig{
			Lock: &leaseLock{election: e, LeaseLock: &resourcelock.LeaseLock{
				LeaseMeta:  metav1.ObjectMeta{Namespace: e.cfg.Namespace, Name: e.cfg.Lease},
				Client:     createByPutLeasesGetter{api},
				LockConfig: resourcelock.ResourceLockConfig{Identity: e.cfg.Identity},
			}},
			Name:          e.cfg.Lease,
			LeaseDuration: LeaderLeaseDuration, RenewDeadline: renewDeadline, RetryPeriod: retryPeriod,
			ReleaseOnCancel: true,
			Callbacks: leaderelection.LeaderCallbacks{
				OnStartedLeading: func(term context.Context) {
					if term.Err() != nil {
						return
					}
					e.term.Store(&term)
					e.cfg.Log.Info("became leader", "lease", e.cfg.Lease, "identity", e.cfg.Identity)
					e.OnElected()
				},
				OnStoppedLeading: func() {
					if e.term.Swap(nil) != nil {
						e.cfg.Log.Info("no longer leader", "lease", e.cfg.Lease)
					}
				},
			},
		})
		if err != nil {
			e.cfg.Log.Error("leader election not started; this instance cannot become leader", "error", err)
			return
		}
		elector.Run(ctx)
	}
}

// createByPutLeasesGetter creates Leases with PUT. RBAC can limit that to one name, because the name is part
// of the URL. A POST would need the permission to create any Lease of the namespace.
type createByPutLeasesGetter struct {
	coordinationclient.LeasesGetter
}

func (n createByPutLeasesGetter) Leases(namespace string) coordinationclient.LeaseInterface {
	return createByPutLeaseClient{n.LeasesGetter.Leases(namespace)}
}

type createByPutLeaseClient struct {
	coordinationclient.LeaseInterface
}

func (p createByPutLeaseClient) Create(ctx context.Context, lease *coordinationv1.Lease, _ metav1.CreateOptions) (*coordinationv1.Lease, error) {
	return p.Update(ctx, lease, metav1.UpdateOptions{})
}

// leaseLock adds a timeout and error logging to client-go's lock.
type leaseLock struct {
	*resourcelock.LeaseLock
	election *Election
}

func (l *leaseLock) Get(ctx context.Context) (*resourcelock.LeaderElectionRecord, []byte, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	record, raw, err := l.LeaseLock.Get(ctx)
	l.recordAPIResult("get", err)
	return record, raw, err
}

func (l *leaseLock) Create(ctx context.Context, r resourcelock.LeaderElectionRecord) error {
	return l.write(ctx, "create", r, l.LeaseLock.Create)
}

func (l *leaseLock) Update(ctx context.Context, r resourcelock.LeaderElectionRecord) error {
	return l.write(ctx, "update", r, l.LeaseLock.Update)
}

func (l *leaseLock) write(ctx context.Context, verb string, r resourcelock.LeaderElectionRecord, write func(context.Context, resourcelock.LeaderElectionRecord) error) error {
	start := time.Now()
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	err := write(ctx, r)
	l.recordAPIResult(verb, err)
	if err == nil && r.HolderIdentity == l.Identity() {
		l.election.renewed.Store(&start)
	}
	return err
}

func (l *leaseLock) recordAPIResult(verb string, err error) {
	l.election.cfg.Errors.Observe(client.APIRequest{Verb: verb, Resource: RBACResource, Namespace: l.election.cfg.Namespace}, err)
}
