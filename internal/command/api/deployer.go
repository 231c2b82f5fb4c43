package api

import (
	"context"

	"github.com/openfaas/faas-provider/logs"
	"github.com/openfaas/faas-provider/types"

	"github.com/weir-run/weir/internal/base/function"
)

// Deployer creates, changes and deletes functions, manages their secrets, and reads their logs.
// Errors wrap those of package function: ErrInvalid if the request is wrong, ErrNotFound,
// ErrConflict if something with this name exists already or was not created by a Deployer,
// ErrForbidden without permission, and ErrUnavailable. Their text is shown to the user.
type Deployer interface {
	// Deploy creates a function, or changes an existing one if update is true. Fields that d does
	// not set keep the values that others have given them.
	Deploy(ctx context.Context, d *types.FunctionDeployment, update bool) error
	// Remove deletes a function.
	Remove(ctx context.Context, ref function.Ref) error

	// Secrets lists the secrets of a namespace, without their values.
	Secrets(ctx context.Context, namespace string) ([]types.Secret, error)
	// SaveSecret creates a secret, or replaces the value of an existing one if update is true.
	SaveSecret(ctx context.Context, s *types.Secret, update bool) error
	RemoveSecret(ctx context.Context, namespace, name string) error

	LogReader
}

// LogReader reads the logs of functions. Its errors are like those of a Deployer.
type LogReader interface {
	// Logs calls yield with the log lines of a function's pods. It returns at their end, or with
	// r.Follow when ctx is canceled. If yield returns an error, Logs returns it.
	Logs(ctx context.Context, r logs.Request, yield func(logs.Message) error) error
}
