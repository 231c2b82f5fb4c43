package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/dispatch"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/gateway"
)

// functionStatus is OpenFaaS's type of that name.
type functionStatus struct {
	Name        string            `json:"name"`
	Image       string            `json:"image"`
	Namespace   string            `json:"namespace,omitempty"`
	EnvProcess  string            `json:"envProcess,omitempty"`
	EnvVars     map[string]string `json:"envVars,omitempty"`
	Constraints []string          `json:"constraints,omitempty"`
	Secrets     []string          `json:"secrets,omitempty"`
	// Clients expect these two even if they are empty.
	Labels      map[string]string   `json:"labels"`
	Annotations map[string]string   `json:"annotations"`
	Limits      *function.Resources `json:"limits,omitempty"`
	Requests    *function.Resources `json:"requests,omitempty"`
	ReadOnly    bool                `json:"readOnlyRootFilesystem,omitempty"`

	InvocationCount   float64   `json:"invocationCount,omitempty"`
	Replicas          uint64    `json:"replicas,omitempty"`
	AvailableReplicas uint64    `json:"availableReplicas,omitempty"`
	CreatedAt         time.Time `json:"createdAt,omitzero"`
}

// functionDescription is a functionStatus with weir's own additions.
type functionDescription struct {
	functionStatus
	// Autoscaling is the autoscaler's last decision and its reason.
	Autoscaling     any                       `json:"autoscaling,omitempty"`
	Health          Health                    `json:"health,omitzero"`
	InvalidSettings []function.InvalidSetting `json:"faults,omitempty"`
	Pods            []podStatus               `json:"pods,omitempty"`
	Hibernation     function.Hibernation      `json:"hibernation,omitzero"`
	Memory          function.MemoryStatus     `json:"memory,omitzero"`
	Async           AsyncStatus               `json:"async,omitzero"`
	Keys            *KeyStatus                `json:"keys,omitempty"`
	// OwnerKeys counts the valid hashes in weir/owner-keys.
	OwnerKeys int `json:"ownerKeys,omitempty"`
	// Missing is why pods cannot be created, and MissingReason the CamelCase word for that.
	Missing       string `json:"missing,omitempty"`
	MissingReason string `json:"missingReason,omitempty"`
}

// podStatus is the state of one pod.
type podStatus struct {
	Name string `json:"name"`
	// State is starting, started or stopping.
	State string `json:"state"`
	// Kind is watchdog, plain or unknown.
	Kind string `json:"nature"`
	// HasFreeSlot: the pod accepts another request. LacksResources: it accepts none
	// because it is short of memory, file descriptors, processes or disk.
	HasFreeSlot    bool `json:"room"`
	LacksResources bool `json:"guarded,omitempty"`
	// Reason is why the pod does not serve, if that is known, and Message explains it.
	Reason   string `json:"reason,omitempty"`
	Message  string `json:"message,omitempty"`
	LastExit string `json:"lastExit,omitempty"`
	*function.ProcessExit
}

func podStatuses(e *fleet.Entry) (all []podStatus) {
	for _, p := range e.Pods() {
		info, status := p.Info(), p.Status()
		all = append(all, podStatus{
			Name: info.Name, State: p.State().String(), Kind: status.Kind.String(),
			HasFreeSlot: status.HasFreeSlot, LacksResources: status.LacksResources,
			Reason: cmp.Or(info.Reason, p.UnreachableReason()), Message: info.Message, LastExit: info.LastExit, ProcessExit: info.Exit,
		})
	}
	return all
}

func orEmpty(m map[string]string) map[string]string {
	if m == nil {
		return map[string]string{}
	}
	return m
}

func (a *API) functionStatus(scope Scope, e *fleet.Entry) functionStatus {
	fn := e.Function()
	info := fn.Info
	if scope.IsOwner() { // the command, the variables and the annotations may contain secrets
		info = function.OpenFaaSInfo{Image: info.Image, Limits: info.Limits, Requests: info.Requests}
	}
	if access := &fn.Spec.Access; access.HasMistake || access.HasOwnerMistake {
		info.Labels, info.Annotations = function.WithoutKeys(info.Labels), function.WithoutKeys(info.Annotations)
	}
	return functionStatus{
		Name: fn.Name, Image: info.Image, Namespace: fn.Namespace,
		EnvProcess: info.EnvProcess, EnvVars: info.EnvVars,
		Constraints: info.Constraints, Secrets: info.Secrets,
		Labels: orEmpty(info.Labels), Annotations: orEmpty(info.Annotations),
		Limits: info.Limits, Requests: info.Requests, ReadOnly: info.ReadOnly,
		InvocationCount:   float64(a.gateway.Dispatchers().RequestCount(fn.Ref)),
		Replicas:          uint64(max(0, fn.Replicas)),
		AvailableReplicas: uint64(e.StartedPodCount()),
		CreatedAt:         fn.Created,
	}
}

// listFunctions lists the functions of one namespace.
func (a *API) listFunctions(w http.ResponseWriter, r *request) {
	namespace := a.requestNamespace(r, "")
	if !checkNamespace(w, namespace) {
		return
	}
	if !a.isFleetSynced() {
		writeNotSyncedError(w)
		return
	}
	all := []functionStatus{}
	for e := range a.FunctionsIn(r.scope) {
		if e.Function().Namespace == namespace {
			all = append(all, a.functionStatus(r.scope, e))
		}
	}
	slices.SortFunc(all, func(a, b functionStatus) int { return cmp.Compare(a.Name, b.Name) })
	writeJSON(w, all)
}

func (a *API) describeFunction(w http.ResponseWriter, r *request) {
	fn := r.entry.Function()
	d := functionDescription{functionStatus: a.functionStatus(r.scope, r.entry), Pods: podStatuses(r.entry), Hibernation: fn.Hibernation, Memory: fn.Memory}
	if fn.Reason != "" {
		d.Missing, d.MissingReason = fn.Reason+": "+fn.Message, fn.Reason
	}
	if why := notStartedReason(r.entry); why != "" {
		d.Annotations = maps.Clone(d.Annotations)
		d.Annotations[notStartedAnnotation] = why
	}
	var symptoms fleet.Symptoms
	if explain := a.cfg.Explain; explain != nil {
		d.Autoscaling, symptoms = explain(fn.Ref)
	}
	d.Health = a.Health(fn, symptoms, true)
	d.Async, d.Keys = a.AsyncStatus(fn.Ref), a.keyStatus(fn)
	d.OwnerKeys = len(fn.Spec.Access.OwnerHashes)
	d.InvalidSettings = a.invalidSettings(fn)
	writeJSON(w, d)
}

// notStartedAnnotation exists only in responses: it is the only place where faas-cli describe shows
// why a function is not ready.
const notStartedAnnotation = "weir/not-started"

// notStartedReason explains why pods of a function have not started. It returns one explanation
// for each reason, as that of each pod differs only in the pod's name.
func notStartedReason(e *fleet.Entry) string {
	fn := e.Function()
	switch {
	case fn.Spec.Stopped:
		return "stopped by its owner (weir/stopped)"
	case fn.Replicas == 0 && !fn.Fixed:
		return "scaled to zero; a request starts it"
	case e.StartedPodCount() >= fn.Replicas:
		return ""
	}
	var all []string
	seen := map[string]bool{}
	add := func(reason string, details ...string) {
		texts := slices.DeleteFunc(append([]string{reason}, details...), func(s string) bool { return s == "" })
		if len(texts) > 0 && !seen[reason] {
			seen[reason] = true
			all = append(all, strings.Join(texts, ": "))
		}
	}
	for _, p := range e.Pods() {
		if info := p.Info(); p.State() == fleet.PodStarting {
			add(info.Reason, cmp.Or(info.Message, p.UnreachableReason()), info.LastExit)
		}
	}
	add(fn.Reason, fn.Message)
	return strings.Join(all, "; ")
}

func (a *API) listNamespaces(w http.ResponseWriter, r *request) {
	if !a.isFleetSynced() {
		writeNotSyncedError(w)
		return
	}
	all := map[string]bool{}
	if !r.scope.IsOwner() {
		all[a.cfg.Namespace] = true
	}
	for e := range a.FunctionsIn(r.scope) {
		all[e.Function().Namespace] = true
	}
	writeJSON(w, slices.Sorted(maps.Keys(all)))
}

func (a *API) serveInfo(w http.ResponseWriter, _ *request) {
	version := map[string]string{"sha": a.cfg.Commit, "release": a.cfg.Version}
	info := map[string]any{
		"provider": map[string]any{"provider": "weir", "orchestration": a.cfg.Orchestration, "version": version},
		"version":  version,
	}
	if notice := a.MemoryNotice(); notice != "" {
		info["memoryNotice"] = notice
	}
	if stack := a.StackHealth(Scope{}); !stack.IsZero() {
		info["stack"] = stack
	}
	writeJSON(w, info)
}

// MemoryNotice says that this instance's own memory holds work back, and is otherwise empty.
func (a *API) MemoryNotice() string {
	return a.gateway.Dispatchers().Memory().Notice()
}

const (
	maxScaleBody = 16 << 10 // the body has three short fields
	scaleTimeout = 10 * time.Second
)

// scaleFunction sets the number of replicas. The autoscaler may change it again.
func (a *API) scaleFunction(w http.ResponseWriter, r *request) {
	var body struct {
		ServiceName string
		Namespace   string
		Replicas    *uint64
	}
	const example = `{"serviceName":"NAME","replicas":2}`
	if !readJSON(w, r, maxScaleBody, &body, example) {
		return
	}
	if body.Replicas == nil {
		gateway.WriteText(w, http.StatusBadRequest, "expected JSON such as "+example)
		return
	}
	// faas-cli sends the namespace in the body.
	if a.resolveFunctionOrWriteError(w, r, a.requestNamespace(r, body.Namespace)) != 0 {
		return
	}
	fn := r.entry.Function()
	if body.ServiceName != "" && body.ServiceName != fn.Name && body.ServiceName != fn.Ref.String() {
		gateway.WriteText(w, http.StatusBadRequest, fmt.Sprintf("the path names %s, but serviceName is %.64q", fn.Ref, body.ServiceName))
		return
	}
	if limit := max(fn.Spec.Max, fn.ManualMax); *body.Replicas > uint64(limit) {
		gateway.WriteText(w, http.StatusBadRequest, fmt.Sprintf("%d replicas exceed the function's max of %d", *body.Replicas, limit))
		return
	}
	if fn.Spec.Stopped && *body.Replicas > 0 {
		gateway.WriteError(w, &gateway.ErrorResponse{Status: http.StatusConflict, Reason: contract.ErrorFunctionStopped, Text: dispatch.StoppedError(fn.Ref).Text})
		return
	}
	replicas := int(*body.Replicas)
	ctx, cancel := context.WithTimeout(r.Context(), scaleTimeout)
	defer cancel()
	a.gateway.Dispatchers().ScaleAfterOldPodsExit(r.entry, 0) // this request replaces an earlier one
	switch err := a.cfg.Scaler.Scale(ctx, fn.Ref, replicas, ""); {
	case errors.Is(err, function.ErrOldPodsRunning):
		a.gateway.Dispatchers().ScaleAfterOldPodsExit(r.entry, replicas)
	case err != nil:
		writeProviderError(w, fmt.Errorf("scale %s: %w", fn.Ref, err))
		return
	}
	a.cfg.Log.Info("scaled by request", slog.String("function", fn.Ref.String()),
		slog.Int("from", fn.Replicas), slog.Int("to", replicas), slog.String("client", r.RemoteAddr))
	w.WriteHeader(http.StatusAccepted)
}
