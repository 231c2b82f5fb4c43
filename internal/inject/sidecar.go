package inject

import (
	"slices"
	"strconv"
	"strings"

	"github.com/weir-run/weir/internal/contract"
)

// nonRootUser is the user of the sidecar in pods that run as root.
const nonRootUser = 65532

var probes = []string{"readinessProbe", "livenessProbe", "startupProbe"}

// image returns an image reference. Without a slash, it might look like a number.
func image(reference string) *node {
	return &node{kind: text, value: reference, plain: strings.Contains(reference, "/")}
}

// sidecar returns the container that runs fwatchdog observe.
func (w *workload) sidecar(reference string) *node {
	port := w.freePort()
	var env, user *node
	if port != contract.ObserverPort {
		env = listOf(mapOf("name", word(contract.ObserverPortVariable), "value", quoted(strconv.Itoa(port))))
	}
	// Otherwise the user is that of the pod, of the image, or the one that OpenShift assigns.
	if id, set := w.pod().get("securityContext", "runAsUser").wholeNumber(); set && id == 0 {
		user = integer(nonRootUser)
	}
	return mapOf(
		"name", word(contract.ObserverName),
		"image", image(reference),
		"args", listOf(word("observe")),
		"env", env,
		"ports", listOf(mapOf("name", word(contract.ObserverName), "containerPort", integer(port))),
		// One failure takes the pod out of its Services, so a slow node must not cause one.
		"readinessProbe", mapOf(
			"httpGet", mapOf("path", word(contract.ReadyPath), "port", integer(port)),
			"periodSeconds", integer(2), "timeoutSeconds", integer(10), "failureThreshold", integer(1)),
		"resources", w.resources(),
		"securityContext", mapOf(
			"runAsNonRoot", truth(true),
			"runAsUser", user,
			"allowPrivilegeEscalation", truth(false),
			"readOnlyRootFilesystem", truth(true),
			"capabilities", mapOf("drop", listOf(word("ALL"))),
			"seccompProfile", mapOf("type", word("RuntimeDefault"))),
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
		for _, probe := range probes {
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

// resources follows the application. A CPU limit only delays the sidecar, but if all containers have one, a
// ResourceQuota may demand it. A pod of the class Guaranteed stays in it.
func (w *workload) resources() *node {
	if len(w.pod().get("resources").entries()) > 0 {
		return nil // it shares those of the pod, which its own might exceed
	}
	const memory = "128Mi"
	requests, limits := mapOf("cpu", word("10m"), "memory", word("16Mi")), mapOf("memory", word(memory))
	containers := w.allContainers()
	if !slices.ContainsFunc(containers, func(c *node) bool { return c.get("resources", "limits", "cpu").absent() }) {
		limits = mapOf("cpu", word("100m"), "memory", word(memory))
	}
	if !slices.ContainsFunc(containers, func(c *node) bool { return !guaranteed(c, "cpu") || !guaranteed(c, "memory") }) {
		requests = limits
	}
	return mapOf("requests", requests, "limits", limits)
}

func guaranteed(container *node, resource string) bool {
	request, limit := container.get("resources", "requests", resource), container.get("resources", "limits", resource)
	return !limit.absent() && (request.absent() || amount(request.value) == amount(limit.value))
}

var units = map[string]float64{"m": 1, "": 1e3, "k": 1e6, "M": 1e9, "G": 1e12, "T": 1e15, "Ki": 1000 << 10, "Mi": 1000 << 20, "Gi": 1000 << 30, "Ti": 1000 << 40}

// amount returns a quantity in thousandths, so that 0.5 equals 500m.
func amount(quantity string) int64 {
	digits := strings.TrimRight(quantity, "mkKMGTi")
	f, _ := strconv.ParseFloat(digits, 64)
	return int64(f*units[quantity[len(digits):]] + 0.5)
}
