package deploy

import (
	"context"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	apps "k8s.io/client-go/applyconfigurations/apps/v1"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/client"
	"github.com/weir-run/weir/internal/kube/manifest"
)

// adaptToPodSecurity restricts the function in config if Pod Security would refuse its pods otherwise,
// and returns an error if that does not help. Elsewhere the image keeps its user and capabilities.
//
// It asks with a dry run of a pod. The labels of the namespace do not show the cluster's defaults
// and exemptions, or what OpenShift adds to a pod, and a warning does not show what is enforced.
func adaptToPodSecurity(ctx context.Context, a *client.API, config *apps.DeploymentApplyConfiguration, container string) error {
	ctx, _ = function.CollectWarnings(ctx) // discarded: they are not about the final version
	pod, refusal := dryRunPod(ctx, a, config)
	if refusal == nil {
		return nil
	}
	manifest.ApplyRestrictedPolicy(config, container, &pod.Spec)
	_, refusal = dryRunPod(ctx, a, config)
	if refusal != nil {
		return client.UserErrorf(function.ErrForbidden, "nothing was changed, because no pod of the function could start: %v: "+
			"correct this with kubectl -n %s edit deployment %s, or deploy to another namespace", refusal, *config.Namespace, *config.Name)
	}
	return nil
}

// dryRunPod returns the pod that config leads to, and the reason, if Pod Security refuses it. Other
// errors are left to the real requests: they may apply only to a pod that weir itself creates.
func dryRunPod(ctx context.Context, a *client.API, config *apps.DeploymentApplyConfiguration) (pod *corev1.Pod, refusal error) {
	dryRun := []string{metav1.DryRunAll}
	d, err := a.Apps.Deployments(*config.Namespace).Apply(ctx, config, metav1.ApplyOptions{FieldManager: client.FieldManager, Force: true, DryRun: dryRun})
	if err != nil {
		return nil, nil
	}
	pod = &corev1.Pod{ObjectMeta: d.Spec.Template.ObjectMeta, Spec: d.Spec.Template.Spec}
	pod.GenerateName = d.Name + "-"
	_, err = a.Core.Pods(d.Namespace).Create(ctx, pod, metav1.CreateOptions{DryRun: dryRun})
	if apierrors.IsForbidden(err) && strings.Contains(err.Error(), "violates PodSecurity") {
		return pod, err
	}
	return nil, nil
}

// reportWarnings passes on what the API server or weir has to say about a Deployment. faas-cli does not show the
// response to a request that succeeded, so they also become Events.
func (dp *Deployer) reportWarnings(ctx context.Context, d *appsv1.Deployment, prefix string, warnings []string) {
	for _, text := range warnings {
		if caller := function.WarningsOf(ctx); caller != nil {
			caller.Add(text)
		}
		e := function.Event{Warning: true, Reason: "DeployWarning", Message: "The function was deployed, but " + prefix + text}
		dp.cfg.Log.Warn(e.Message, "kind", function.KindDeployment, "function", function.Ref{Name: d.Name, Namespace: d.Namespace}.String(), "reason", e.Reason)
		dp.cfg.SendEvent(client.ObjectRef{Kind: function.KindDeployment, Namespace: d.Namespace, Name: d.Name, UID: d.UID}, e)
	}
}
