// Package deploy creates, changes and deletes functions and their Secrets, for the users of faas-cli.
package deploy

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	openfaas "github.com/openfaas/faas-provider/types"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	apps "k8s.io/client-go/applyconfigurations/apps/v1"
	clientretry "k8s.io/client-go/util/retry"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/client"
	"github.com/weir-run/weir/internal/kube/manifest"
	"github.com/weir-run/weir/internal/kube/pods"
)

const (
	// deployTimeout is the timeout of a change with all of its requests to the API server.
	deployTimeout = 30 * time.Second
	// watchSyncTimeout is how long a change waits for the watch at most.
	watchSyncTimeout = 5 * time.Second
	// RestartedAtAnnotation is the annotation of pods that `kubectl rollout restart` changes.
	RestartedAtAnnotation = "kubectl.kubernetes.io/restartedAt"
)

// conflictBackoff is for changes that are repeated because others, such as the controllers that
// write the status, change the object at the same time.
var conflictBackoff = wait.Backoff{Steps: 8, Duration: 20 * time.Millisecond, Factor: 2, Jitter: 0.5}

// Config configures a Deployer.
type Config struct {
	Log *slog.Logger
	// PullPolicy is that of images that are named by a tag. Empty means Always.
	PullPolicy string
	// GatewayURL is where the functions that weir deploys reach it. It is empty if that is unknown.
	GatewayURL string
	SendEvent  func(client.ObjectRef, function.Event)
	// API returns the clients if weir serves a namespace, and else an error for the user.
	API func(namespace string) (*client.API, error)
	// IsStatefulSet reports whether the function that is served under a name is a StatefulSet.
	IsStatefulSet func(function.Ref) bool
	// HasSeen reports whether weir's watch has reported a resource version of a function, or does not know the function.
	HasSeen func(ref function.Ref, version string) bool
}

// Deployer writes functions and Secrets to the API server. It has no state of its own.
type Deployer struct{ cfg Config }

// New returns a Deployer.
func New(cfg Config) *Deployer { return &Deployer{cfg} }

// Deploy creates a function, or changes an existing one if update is true.
//
// It uses server-side apply: weir owns the fields of the request, and those that it set when it
// created the function. If somebody changes one of them, they own it, and weir only takes it
// back if a request sets it. Nobody but autoscalers and users sets spec.replicas.
func (dp *Deployer) Deploy(ctx context.Context, d *openfaas.FunctionDeployment, update bool) error {
	if err := manifest.Validate(d); err != nil {
		return err
	}
	a, err := dp.cfg.API(d.Namespace)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, deployTimeout)
	defer cancel()
	pullSecrets, err := findPullSecrets(ctx, a, d)
	if err != nil {
		return err
	}
	save := dp.createDeployment
	if update {
		save = dp.changeDeployment
	}
	collecting, warnings := function.CollectWarnings(ctx)
	saved, err := save(collecting, a, d, pullSecrets)
	if err != nil {
		return err
	}
	err = createService(collecting, a, d)
	dp.reportWarnings(ctx, saved, "Kubernetes warns: ", warnings.All())
	dp.reportWarnings(ctx, saved, "it has a likely mistake: ", manifest.Warnings(d))
	dp.reportWarnings(ctx, saved, "", manifest.ServiceAccountWarnings(d, saved.Spec.Template.Spec.ServiceAccountName))
	dp.awaitWatchUpdate(ctx, saved)
	return err
}

// awaitWatchUpdate waits until the watch has reported the change of a known function, so that the
// client's next request does not get the old one. The change is saved even if that takes too long.
func (dp *Deployer) awaitWatchUpdate(ctx context.Context, saved *appsv1.Deployment) {
	_ = wait.PollUntilContextTimeout(ctx, 5*time.Millisecond, watchSyncTimeout, true, func(context.Context) (bool, error) {
		return dp.cfg.HasSeen(function.Ref{Name: saved.Name, Namespace: saved.Namespace}, saved.ResourceVersion), nil
	})
}

func (dp *Deployer) createDeployment(ctx context.Context, a *client.API, d *openfaas.FunctionDeployment, pullSecrets []string) (*appsv1.Deployment, error) {
	ref := function.Ref{Name: d.Service, Namespace: d.Namespace}
	if _, err := dp.getManagedDeployment(ctx, a, ref); err == nil {
		return nil, client.UserErrorf(function.ErrConflict, "function %s exists already: update it instead", ref)
	} else if !errors.Is(err, function.ErrNotFound) {
		return nil, err
	}
	config, err := manifest.Deployment(d, pullSecrets)
	if err != nil {
		return nil, err
	}
	manifest.AddDefaultVariable(config, d.Service, manifest.GatewayVariable(dp.cfg.GatewayURL))
	dp.setPullPolicy(config)
	if err := adaptToPodSecurity(ctx, a, config, d.Service); err != nil {
		return nil, err
	}
	saved, err := applyDeployment(ctx, a, config)
	if apierrors.IsNotFound(err) {
		return nil, client.UserErrorf(function.ErrInvalid, "namespace %s does not exist", ref.Namespace)
	}
	return saved, client.APIRequest{Verb: "create", Resource: "deployments.apps", Namespace: ref.Namespace}.WrapDeployError(err)
}

func (dp *Deployer) changeDeployment(ctx context.Context, a *client.API, d *openfaas.FunctionDeployment, pullSecrets []string) (saved *appsv1.Deployment, err error) {
	ref := function.Ref{Name: d.Service, Namespace: d.Namespace}
	err = clientretry.RetryOnConflict(conflictBackoff, func() error {
		live, err := dp.getManagedDeployment(ctx, a, ref)
		if err != nil {
			return err
		}
		live, err = takeFieldOwnership(ctx, a, live)
		if err != nil {
			return err
		}
		config, err := apps.ExtractDeployment(live, client.FieldManager)
		if err != nil {
			return fmt.Errorf("read which fields of %s weir has set: %w", ref, err)
		}
		container, gateway := d.Service, manifest.GatewayVariable(dp.cfg.GatewayURL)
		if i := pods.FunctionContainerIndex(live.Spec.Template.Annotations, live.Spec.Template.Spec.Containers); i >= 0 {
			container = live.Spec.Template.Spec.Containers[i].Name
			gateway = manifest.UpdatedGatewayVariable(dp.cfg.GatewayURL, config, &live.Spec.Template.Spec.Containers[i])
			manifest.KeepProbeHeaders(config, &live.Spec.Template.Spec.Containers[i])
		}
		manifest.UpdateDeployment(config, container, d, pullSecrets)
		manifest.KeepEvictableVolumes(config, live.Annotations, &live.Spec.Template)
		manifest.AddDefaultVariable(config, container, gateway)
		dp.setPullPolicy(config)
		if !manifest.HasDigest(d.Image) {
			// The image may have changed under the same name: start new pods.
			config.Spec.Template.WithAnnotations(map[string]string{RestartedAtAnnotation: time.Now().UTC().Format(time.RFC3339Nano)})
		}
		if err := adaptToPodSecurity(ctx, a, config, container); err != nil {
			return err
		}
		// With the UID, a Deployment that was deleted meanwhile is not created again.
		config.WithUID(live.UID).WithResourceVersion(live.ResourceVersion)
		saved, err = applyDeployment(ctx, a, config)
		return client.APIRequest{Verb: "patch", Resource: "deployments.apps", Namespace: ref.Namespace}.WrapDeployError(err)
	})
	return saved, err
}

// setPullPolicy replaces the policy Always, which package manifest sets for images that are named by a tag.
func (dp *Deployer) setPullPolicy(config *apps.DeploymentApplyConfiguration) {
	for i := range config.Spec.Template.Spec.Containers {
		c := &config.Spec.Template.Spec.Containers[i]
		if dp.cfg.PullPolicy != "" && c.ImagePullPolicy != nil && *c.ImagePullPolicy == corev1.PullAlways {
			c.WithImagePullPolicy(corev1.PullPolicy(dp.cfg.PullPolicy))
		}
	}
}

func applyDeployment(ctx context.Context, a *client.API, config *apps.DeploymentApplyConfiguration) (*appsv1.Deployment, error) {
	return a.Apps.Deployments(*config.Namespace).Apply(ctx, config, metav1.ApplyOptions{FieldManager: client.FieldManager, Force: true})
}

// getManagedDeployment returns the Deployment of a function if weir may change it.
func (dp *Deployer) getManagedDeployment(ctx context.Context, a *client.API, ref function.Ref) (*appsv1.Deployment, error) {
	live, err := a.Apps.Deployments(ref.Namespace).Get(ctx, ref.Name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		if dp.cfg.IsStatefulSet(ref) {
			return nil, errNotManaged("StatefulSet", ref)
		}
		return nil, fmt.Errorf("%w: %s", function.ErrNotFound, ref)
	}
	if err != nil {
		return nil, client.APIRequest{Verb: "get", Resource: "deployments.apps", Namespace: ref.Namespace}.WrapDeployError(err)
	}
	if _, openFaaS := live.Labels[manifest.FunctionLabel]; !openFaaS && !isManaged(live) {
		return nil, errNotManaged("Deployment", ref)
	}
	return live, nil
}

func isManaged(o metav1.Object) bool {
	return o.GetLabels()[manifest.ManagedByLabel] == manifest.ManagedBy
}

// errNotManaged returns the error for an object that neither weir nor OpenFaaS has created.
func errNotManaged(kind string, ref function.Ref) error {
	return client.UserErrorf(function.ErrConflict, "%s %s was not created by weir or OpenFaaS, so weir does not change or delete it: "+
		"use kubectl -n %s edit or delete %s %s, or choose another name", kind, ref, ref.Namespace, strings.ToLower(kind), ref.Name)
}

// takeFieldOwnership makes weir the owner of the fields that OpenFaaS has set, except for the replicas.
// Otherwise, an environment variable that OpenFaaS has set could never be removed again.
func takeFieldOwnership(ctx context.Context, a *client.API, live *appsv1.Deployment) (*appsv1.Deployment, error) {
	fields := live.ManagedFields
	creator := -1
	for i, entry := range fields {
		if entry.Manager == client.FieldManager && entry.Operation == metav1.ManagedFieldsOperationApply {
			return live, nil
		}
		if entry.Operation == metav1.ManagedFieldsOperationUpdate && entry.Subresource == "" && setsFunctionLabel(entry) {
			creator = i
		}
	}
	if creator < 0 {
		return live, nil
	}
	entry := &fields[creator]
	var set map[string]map[string]any
	if err := json.Unmarshal(entry.FieldsV1.GetRawBytes(), &set); err != nil {
		return nil, fmt.Errorf("managedFields of %s: %w", live.Name, err)
	}
	delete(set["f:spec"], "f:replicas")
	raw, err := json.Marshal(set)
	if err != nil {
		return nil, err
	}
	entry.Manager, entry.Operation, entry.FieldsV1 = client.FieldManager, metav1.ManagedFieldsOperationApply, metav1.NewFieldsV1(string(raw))
	patch, err := json.Marshal([]map[string]any{
		{"op": "replace", "path": "/metadata/managedFields", "value": fields},
		{"op": "replace", "path": "/metadata/resourceVersion", "value": live.ResourceVersion},
	})
	if err != nil {
		return nil, err
	}
	changed, err := a.Apps.Deployments(live.Namespace).Patch(ctx, live.Name, types.JSONPatchType, patch, metav1.PatchOptions{FieldManager: client.FieldManager})
	return changed, client.APIRequest{Verb: "patch", Resource: "deployments.apps", Namespace: live.Namespace}.WrapDeployError(err)
}

func setsFunctionLabel(entry metav1.ManagedFieldsEntry) bool {
	var set struct {
		Metadata struct {
			Labels map[string]any `json:"f:labels"`
		} `json:"f:metadata"`
	}
	if entry.FieldsV1 == nil || json.Unmarshal(entry.FieldsV1.GetRawBytes(), &set) != nil {
		return false
	}
	_, sets := set.Metadata.Labels["f:"+manifest.FunctionLabel]
	return sets
}

// createService creates the Service of a function if there is none. Requests do not change it.
func createService(ctx context.Context, a *client.API, d *openfaas.FunctionDeployment) error {
	services := a.Core.Services(d.Namespace)
	_, err := services.Get(ctx, d.Service, metav1.GetOptions{})
	if !apierrors.IsNotFound(err) {
		return client.APIRequest{Verb: "get", Resource: "services", Namespace: d.Namespace}.WrapDeployError(err)
	}
	_, err = services.Apply(ctx, manifest.Service(d), metav1.ApplyOptions{FieldManager: client.FieldManager, Force: true})
	return client.APIRequest{Verb: "create", Resource: "services", Namespace: d.Namespace}.WrapDeployError(err)
}

// Remove deletes the Deployment of a function, and its Service if weir has created it.
func (dp *Deployer) Remove(ctx context.Context, ref function.Ref) error {
	a, err := dp.cfg.API(ref.Namespace)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, deployTimeout)
	defer cancel()
	live, err := dp.getManagedDeployment(ctx, a, ref)
	if err != nil {
		return err
	}
	if err := a.Apps.Deployments(ref.Namespace).Delete(ctx, ref.Name, deleteOptions(live)); err != nil && !apierrors.IsNotFound(err) {
		return client.APIRequest{Verb: "delete", Resource: "deployments.apps", Namespace: ref.Namespace}.WrapDeployError(err)
	}
	return removeService(ctx, a, ref)
}

func removeService(ctx context.Context, a *client.API, ref function.Ref) error {
	services := a.Core.Services(ref.Namespace)
	live, err := services.Get(ctx, ref.Name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) || err == nil && !isManaged(live) {
		return nil
	}
	if err != nil {
		return client.APIRequest{Verb: "get", Resource: "services", Namespace: ref.Namespace}.WrapDeployError(err)
	}
	if err := services.Delete(ctx, ref.Name, deleteOptions(live)); !apierrors.IsNotFound(err) {
		return client.APIRequest{Verb: "delete", Resource: "services", Namespace: ref.Namespace}.WrapDeployError(err)
	}
	return nil
}

// deleteOptions deletes exactly this object, and what belongs to it in the background.
func deleteOptions(o metav1.Object) metav1.DeleteOptions {
	uid, background := o.GetUID(), metav1.DeletePropagationBackground
	return metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: &uid}, PropagationPolicy: &background}
}

// findPullSecrets returns the secrets of d with credentials of a registry. All secrets must exist,
// because pods would otherwise not start.
func findPullSecrets(ctx context.Context, a *client.API, d *openfaas.FunctionDeployment) ([]string, error) {
	var found []string
	for _, name := range d.Secrets {
		secret, err := a.Core.Secrets(d.Namespace).Get(ctx, name, metav1.GetOptions{})
		if apierrors.IsNotFound(err) {
			return nil, client.UserErrorf(function.ErrInvalid, "secret %s does not exist in namespace %s: create it first, for example with faas-cli secret create %s", name, d.Namespace, name)
		}
		if err != nil {
			return nil, client.APIRequest{Verb: "get", Resource: "secrets", Namespace: d.Namespace}.WrapDeployError(err)
		}
		if secret.Type == corev1.SecretTypeDockerConfigJson {
			found = append(found, name)
		}
	}
	return found, nil
}
