// Package leases decides by Leases which instance of weir is the leader, and which installation of weir
// serves a namespace.
package leases

import (
	"log/slog"

	"github.com/weir-run/weir/internal/kube/client"
)

// RBACResource is the name of Leases in RBAC rules.
const RBACResource = "leases.coordination.k8s.io"

// Config names an installation of weir and this instance of it.
type Config struct {
	Log    *slog.Logger
	Errors *client.ErrorLog
	// Namespace is that of weir itself, and Lease the name of the leader's Lease in it.
	Namespace, Lease string
	// Identity is the holder name of this instance.
	Identity string
}
