package function

// ReasonUnschedulable is the Reason of a pod for which no node has room. That is no failure while a cluster adds a node.
const ReasonUnschedulable = "Unschedulable"

// NodeWaitRemedy says what to do about ReasonUnschedulable.
const NodeWaitRemedy = "A node autoscaler may need some minutes to add a node. If none comes, check its limits, and the pod's requests, node selector and tolerations."
