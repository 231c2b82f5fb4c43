package client

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/command/api"
	"github.com/weir-run/weir/internal/scale/autoscaler/report"
)

// parallelRequests is how many functions are described at once.
const parallelRequests = 8

// Function is a function of a running weir.
type Function struct {
	Client *Client
	// Name is NAME in weir's default namespace, and NAME.NAMESPACE in the others.
	Name string
	Ref  function.Ref
}

// Description is the state of a function.
type Description struct {
	Name, Namespace   string
	Replicas          int
	AvailableReplicas int
	InvocationCount   float64
	Autoscaling       report.Explanation
	Health            api.Health
	Faults            []function.InvalidSetting
	Missing           string
	MissingReason     string
	Hibernation       function.Hibernation
	Memory            function.MemoryStatus
	Async             api.AsyncStatus
	Keys              *api.KeyStatus
	OwnerKeys         int
	Pods              []struct {
		Name, State, Reason, Message string
		// Exit is LastExit without LastOutput. It may be empty if there is no output.
		LastExit, Exit string
		LastOutput     []string
		Room, Guarded  bool
	}
	// JSON is the whole response, with the fields that this version does not know.
	JSON map[string]json.RawMessage `json:"-"`
}

// Functions returns the functions of all namespaces, sorted by name.
func (c *Client) Functions(ctx context.Context) ([]Function, error) {
	var namespaces []string
	if err := c.get(ctx, "/system/namespaces", &namespaces); err != nil {
		return nil, err
	}
	var names []struct{ Name string }
	if err := c.get(ctx, "/status-functions", &names); err != nil {
		return nil, err
	}
	all := make([]Function, len(names))
	for i, f := range names {
		all[i] = Function{Client: c, Name: f.Name}
		all[i].Ref.Name, all[i].Ref.Namespace, _ = strings.Cut(f.Name, ".")
		if all[i].Ref.Namespace != "" {
			namespaces = slices.DeleteFunc(namespaces, func(n string) bool { return n == all[i].Ref.Namespace })
		}
	}
	// The default namespace is the one that no name contains.
	for i := range all {
		if all[i].Ref.Namespace == "" && len(namespaces) > 0 {
			all[i].Ref.Namespace = namespaces[0]
		}
	}
	return all, nil
}

// Describe returns the state of the function.
func (f Function) Describe(ctx context.Context) (*Description, error) {
	var text json.RawMessage
	if err := f.Client.get(ctx, "/system/function/"+url.PathEscape(f.Name), &text); err != nil {
		return nil, err
	}
	d := new(Description)
	if json.Unmarshal(text, d) != nil || json.Unmarshal(text, &d.JSON) != nil || d.JSON == nil {
		return nil, f.Client.notWeirError("the response does not describe a function")
	}
	return d, nil
}

// DescribeAll returns the states of functions, and nil for those that were deleted meanwhile.
func DescribeAll(ctx context.Context, functions []Function) ([]*Description, error) {
	all := make([]*Description, len(functions))
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(parallelRequests)
	for i, f := range functions {
		group.Go(func() (err error) {
			all[i], err = f.Describe(ctx)
			if HasStatus(err, http.StatusNotFound) {
				return nil
			}
			return err
		})
	}
	return all, group.Wait()
}

// Wake starts the function if it is at zero, and restarts its idle time.
func (f Function) Wake(ctx context.Context) error {
	_, err := f.Client.do(ctx, http.MethodPost, "/wake-function/"+url.PathEscape(f.Name), nil, nil)
	return err
}

// Scale sets the number of replicas.
func (f Function) Scale(ctx context.Context, replicas int) error {
	_, err := f.Client.do(ctx, http.MethodPost, "/system/scale-function/"+url.PathEscape(f.Name), map[string]int{"replicas": replicas}, nil)
	return err
}
