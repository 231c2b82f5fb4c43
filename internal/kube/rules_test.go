package kube

import rbacv1 "k8s.io/api/rbac/v1"

// The manifests of weir must contain these rules.

// functionRules are the permissions that weir's service account needs in every
// namespace of functions, and no more. The arguments are Config.Namespace and Config.Lease.
func functionRules(namespace, lease string) []rbacv1.PolicyRule {
	return []rbacv1.PolicyRule{
		// Find the functions. Get: read one again after a conflict.
		{APIGroups: []string{"apps"}, Resources: []string{"deployments", "statefulsets"}, Verbs: []string{"get", "list", "watch"}},
		// Set replicas, and nothing else.
		{APIGroups: []string{"apps"}, Resources: []string{"deployments/scale", "statefulsets/scale"}, Verbs: []string{"update"}},
		// While a new version does not start, give the replicas to the old one.
		{APIGroups: []string{"apps"}, Resources: []string{"replicasets/scale"}, Verbs: []string{"update"}},
		// Find the pods.
		{APIGroups: []string{""}, Resources: []string{"pods"}, Verbs: []string{"list", "watch"}},
		// Find their owners, and their ports.
		{APIGroups: []string{"apps"}, Resources: []string{"replicasets"}, Verbs: []string{"list", "watch"}},
		{APIGroups: []string{""}, Resources: []string{"services"}, Verbs: []string{"list", "watch"}},
		// Set the deletion cost of busy pods, an annotation. The API server ignores changes of the spec here.
		{APIGroups: []string{""}, Resources: []string{"pods/status"}, Verbs: []string{"patch"}},
		// Find functions that an HPA scales.
		{APIGroups: []string{"autoscaling"}, Resources: []string{"horizontalpodautoscalers"}, Verbs: []string{"list", "watch"}},
		// Detect other installations of weir.
		{APIGroups: []string{"coordination.k8s.io"}, Resources: []string{"leases"}, Verbs: []string{"list", "watch"}},
		{APIGroups: []string{"coordination.k8s.io"}, Resources: []string{"leases"}, ResourceNames: []string{"functions." + namespace + "." + lease}, Verbs: []string{"create", "update"}},
		// Report to the functions' owners. List: find out why a pod does not start.
		{APIGroups: []string{""}, Resources: []string{"events"}, Verbs: []string{"create", "list", "patch"}},
	}
}

// deployRules are the additional permissions in every namespace of functions with the chart's
// value deploy.enabled.
func deployRules() []rbacv1.PolicyRule {
	return []rbacv1.PolicyRule{
		{APIGroups: []string{"apps"}, Resources: []string{"deployments"}, Verbs: []string{"create", "delete", "patch"}},
		{APIGroups: []string{""}, Resources: []string{"services"}, Verbs: []string{"create", "delete", "get", "patch"}},
		// Get: find out whether weir has created a secret, and whether it is for a registry.
		{APIGroups: []string{""}, Resources: []string{"secrets"}, Verbs: []string{"create", "delete", "get", "list", "update"}},
		// Only as a dry run: find out whether Pod Security admits a function.
		{APIGroups: []string{""}, Resources: []string{"pods"}, Verbs: []string{"create"}},
		logRule(),
	}
}

// logRule is the additional permission with the chart's value logs.enabled.
func logRule() rbacv1.PolicyRule {
	return rbacv1.PolicyRule{APIGroups: []string{""}, Resources: []string{"pods/log"}, Verbs: []string{"get"}}
}

// serviceRules are the additional permissions in every namespace of functions with the chart's
// value services.enabled.
func serviceRules() []rbacv1.PolicyRule {
	return []rbacv1.PolicyRule{
		{APIGroups: []string{"discovery.k8s.io"}, Resources: []string{"endpointslices"}, Verbs: []string{"create", "delete", "list", "update", "watch"}},
		{APIGroups: []string{"networking.k8s.io"}, Resources: []string{"ingresses"}, Verbs: []string{"list", "watch"}},
	}
}

// ownRules are the permissions that weir's service account needs in weir's own namespace.
// lease is Config.Lease.
func ownRules(lease string) []rbacv1.PolicyRule {
	return []rbacv1.PolicyRule{
		// Elect the leader.
		{APIGroups: []string{"coordination.k8s.io"}, Resources: []string{"leases"}, ResourceNames: []string{lease}, Verbs: []string{"create", "get", "update"}},
		// Find the peers.
		{APIGroups: []string{""}, Resources: []string{"pods"}, Verbs: []string{"list", "watch"}},
	}
}
