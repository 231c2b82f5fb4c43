package inject

import (
	"slices"
	"strconv"
	"strings"

	"github.com/weir-run/weir/internal/base/contract"
)

// nonRootUser is the user of the sidecar in pods that run as root.
const nonRootUser = 65532

var probeFields = []string{"readinessProbe", "livenessProbe", "startupProbe"}

// imageNode returns an image reference. Without a slash, it might look like a number.
func imageNode(reference string) *node {
	return &node{kind: kindString, value: reference, plain: strings.Contains(reference, "/")}
}

// sidecarContainer returns the container that runs fwatchdog observe. It is an ordinary one, because a native sidecar delays the
// start and gets SIGTERM too late.
func (w *workload) sidecarContainer(reference string) *node {
	port := w.freePort()
	var env, user *node
	if port != contract.ObserverPort {
		env = listOf(mapOf("name", plainStringNode(contract.ObserverPortSetting), "value", quotedStringNode(strconv.Itoa(port))))
	}
	// Otherwise the user is that of the pod, of the image, or the one that OpenShift assigns.
	if id, set := w.podSpec().get("securityContext", "runAsUser").wholeNumber(); set && id == 0 {
		user = intNode(nonRootUser)
	}
	// Otherwise the pod would be ready, and get calls, before the application listens.
	ready := contract.ReadyPath
	if slices.ContainsFunc(w.appContainers(), func(c *node) bool { return c.get("readinessProbe").isMissingOrNull() }) {
		ready += "?" + contract.ObserverAwaitListenerQuery
	}
	return mapOf(
		"name", plainStringNode(contract.ObserverName),
		"image", imageNode(reference),
		"args", listOf(plainStringNode("observe")),
		"env", env,
		"ports", listOf(mapOf("name", plainStringNode(contract.ObserverName), "containerPort", intNode(port))),
		// One failure takes the pod out of its Services, so a slow node must not cause one.
		"readinessProbe", mapOf(
			"httpGet", mapOf("path", plainStringNode(ready), "port", intNode(port)),
			"periodSeconds", intNode(2), "timeoutSeconds", intNode(10), "failureThreshold", intNode(1)),
		"resources", w.defaultResources(),
		"securityContext", mapOf(
			"runAsNonRoot", boolNode(true),
			"runAsUser", user,
			"allowPrivilegeEscalation", boolNode(false),
			"readOnlyRootFilesystem", boolNode(true),
			"capabilities", mapOf("drop", listOf(plainStringNode("ALL"))),
			"seccompProfile", mapOf("type", plainStringNode("RuntimeDefault"))),
	)
}

// freePort returns the first port from the default on that no container declares or probes.
func (w *workload) freePort() int {
	used := map[int]bool{}
	use := func(n *node) {
		port, _ := n.wholeNumber()
		used[port] = true
	}
	for _, c := range w.allContainers() {
		for _, port := range c.get("ports").list() {
			use(port.get("containerPort"))
		}
		for _, probe := range probeFields {
			for _, action := range c.get(probe).entries() {
				use(action.value.get("port"))
			}
		}
	}
	port := contract.ObserverPort
	for used[port] {
		port++
	}
	return port
}
