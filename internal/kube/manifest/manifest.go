// Package manifest describes a function of faas-cli as objects of Kubernetes: a Deployment and
// a Service. It sends no requests.
package manifest

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/openfaas/faas-provider/types"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/util/intstr"
	apps "k8s.io/client-go/applyconfigurations/apps/v1"
	core "k8s.io/client-go/applyconfigurations/core/v1"
	meta "k8s.io/client-go/applyconfigurations/meta/v1"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/settings"
)

const (
	// FunctionLabel has the function's name. It is the label of OpenFaaS, and marks a function.
	FunctionLabel = "faas_function"
	// ManagedByLabel has the value ManagedBy on every object that weir creates.
	ManagedByLabel = "app.kubernetes.io/managed-by"
	ManagedBy      = "weir"

	// NameVariable and NamespaceVariable are environment variables that every function gets.
	NameVariable      = contract.EnvFunctionName
	NamespaceVariable = "OPENFAAS_NAMESPACE"
	// DiskSizeVariable tells fwatchdog the size of /tmp, which it cannot see. With a read-only
	// root filesystem it is DiskSize.
	DiskSizeVariable, DiskSize = "WATCHDOG_DISK_SIZE", tmpSize

	readyPathKey  = "com.openfaas.ready.http.path"
	healthPathKey = "com.openfaas.health.http.path"

	secretsPath, secretsVolume = "/var/openfaas/secrets", "weir-secrets"
	tmpPath, tmpVolume         = "/tmp", "weir-tmp"
	// tmpSize limits /tmp of functions with a read-only root filesystem, so that one function
	// cannot fill the node's disk.
	tmpSize = "1Gi"

	functionPort = 8080
	// minGracePeriod is enough for the default timeouts of fwatchdog and of-watchdog.
	minGracePeriod      = 60 * time.Second
	defaultWriteTimeout = 30 * time.Second
)

// Deployment returns the Deployment of a new function. pullSecrets are those of d.Secrets that
// contain the credentials of a registry. The error wraps function.ErrInvalid.
func Deployment(d *types.FunctionDeployment, pullSecrets []string) (*apps.DeploymentApplyConfiguration, error) {
	if err := Validate(d); err != nil {
		return nil, err
	}
	config := apps.Deployment(d.Service, d.Namespace).WithSpec(apps.DeploymentSpec().
		WithSelector(meta.LabelSelector().WithMatchLabels(map[string]string{FunctionLabel: d.Service})).
		WithTemplate(core.PodTemplateSpec().WithSpec(core.PodSpec().
			WithAutomountServiceAccountToken(false).
			WithEnableServiceLinks(false).
			WithSecurityContext(core.PodSecurityContext().WithSeccompProfile(core.SeccompProfile().WithType(corev1.SeccompProfileTypeRuntimeDefault))).
			WithContainers(defaultContainer(d.Service)))))
	if d.Namespace == "" {
		config.Namespace = nil
	}
	derivedFieldsOf(nil, nil, "").applyChanged(config.Spec.Template.Spec, &config.Spec.Template.Spec.Containers[0], derivedFields{})
	UpdateDeployment(config, d.Service, d, pullSecrets)
	return config, nil
}

func defaultContainer(name string) *core.ContainerApplyConfiguration {
	probe := func() *core.ProbeApplyConfiguration {
		return core.Probe().WithHTTPGet(core.HTTPGetAction().WithPort(intstr.FromString("http"))).WithTimeoutSeconds(probeTimeout)
	}
	return core.Container().WithName(name).
		WithPorts(core.ContainerPort().WithName("http").WithContainerPort(functionPort).WithProtocol(corev1.ProtocolTCP)).
		WithSecurityContext(core.SecurityContext().WithAllowPrivilegeEscalation(false)).
		WithReadinessProbe(probe().WithPeriodSeconds(readinessPeriod).WithFailureThreshold(readinessFailures)).
		WithLivenessProbe(probe().WithPeriodSeconds(livenessPeriod))
}

// UpdateDeployment sets everything in config that follows from d, and leaves the rest as it is. What an
// earlier request has set and d does not is removed. d must be valid.
func UpdateDeployment(config *apps.DeploymentApplyConfiguration, containerName string, d *types.FunctionDeployment, pullSecrets []string) {
	pod, c := podOf(config), containerOf(config, containerName)
	env := environment(d)
	last := derivedFieldsOf(config.Annotations, envToMap(c.Env), deref(c.Image))
	if deref(deref(deref(c.ReadinessProbe).HTTPGet).Path) == defaultProbePath {
		last.readyPath = defaultProbePath // also if an older weir did not follow the health path
	}
	derivedFieldsOf(deref(d.Annotations), env, d.Image).applyChanged(pod, c, last)
	applyProbeAnnotations(c, deref(d.Annotations), config.Annotations)
	probeForStart(c.ReadinessProbe)

	setMetadata(config, d)

	c.Image, c.Env = &d.Image, toEnvVars(env)
	c.Resources = core.ResourceRequirements()
	if limits := resources(d.Limits); limits != nil {
		c.Resources.WithLimits(limits)
	}
	if requests := resources(d.Requests); requests != nil {
		c.Resources.WithRequests(requests)
	}
	pod.NodeSelector = nil
	for _, constraint := range d.Constraints {
		key, value, _ := strings.Cut(constraint, "=")
		pod.WithNodeSelector(map[string]string{key: value})
	}
	setReadOnly(pod, c, d.ReadOnlyRootFilesystem)
	if d.ReadOnlyRootFilesystem {
		markTmpEvictable(config)
	}
	setSecrets(pod, c, d.Secrets, pullSecrets)
}

// podOf returns the pod in config, which is empty if config has none.
func podOf(config *apps.DeploymentApplyConfiguration) *core.PodSpecApplyConfiguration {
	if config.ObjectMetaApplyConfiguration == nil {
		config.ObjectMetaApplyConfiguration = meta.ObjectMeta()
	}
	if config.Spec == nil {
		config.Spec = apps.DeploymentSpec()
	}
	if config.Spec.Template == nil {
		config.Spec.Template = core.PodTemplateSpec()
	}
	template := config.Spec.Template
	if template.ObjectMetaApplyConfiguration == nil {
		template.ObjectMetaApplyConfiguration = meta.ObjectMeta()
	}
	if template.Spec == nil {
		template.Spec = core.PodSpec()
	}
	return template.Spec
}

func containerOf(config *apps.DeploymentApplyConfiguration, name string) *core.ContainerApplyConfiguration {
	pod := podOf(config)
	i := slices.IndexFunc(pod.Containers, func(c core.ContainerApplyConfiguration) bool { return deref(c.Name) == name })
	if i < 0 {
		i = len(pod.Containers)
		pod.WithContainers(core.Container().WithName(name))
	}
	return &pod.Containers[i]
}

// derivedFields are fields that follow from the request, but that users may change afterwards. A new
// request sets them only if they follow from it with another value than from the last one.
type derivedFields struct {
	gracePeriod           int64
	readyPath, healthPath string
	pullPolicy            corev1.PullPolicy
}

func derivedFieldsOf(annotations, env map[string]string, image string) derivedFields {
	d := derivedFields{gracePeriod: terminationGracePeriod(env), pullPolicy: corev1.PullAlways}
	d.healthPath = cmp.Or(annotations[healthPathKey], defaultProbePath)
	d.readyPath = cmp.Or(annotations[readyPathKey], d.healthPath)
	if HasDigest(image) {
		d.pullPolicy = corev1.PullIfNotPresent
	}
	return d
}

// applyChanged sets the fields that differ from those that followed from the last request.
func (d derivedFields) applyChanged(pod *core.PodSpecApplyConfiguration, c *core.ContainerApplyConfiguration, last derivedFields) {
	if d.gracePeriod != last.gracePeriod {
		pod.WithTerminationGracePeriodSeconds(d.gracePeriod)
	}
	if d.pullPolicy != last.pullPolicy {
		c.WithImagePullPolicy(d.pullPolicy)
	}
	if d.readyPath != last.readyPath {
		setProbePath(c.ReadinessProbe, d.readyPath)
	}
	if d.healthPath != last.healthPath {
		setProbePath(c.LivenessProbe, d.healthPath)
	}
}

// setProbePath does nothing if somebody has replaced the probe by one of another kind.
func setProbePath(probe *core.ProbeApplyConfiguration, path string) {
	if probe != nil && probe.HTTPGet != nil {
		probe.HTTPGet.WithPath(path)
	}
}

// HasDigest reports whether the image always has the same content.
func HasDigest(image string) bool { return strings.Contains(image, "@") }

// terminationGracePeriod returns the seconds that fwatchdog and of-watchdog need at most to finish their
// requests: a pause of healthcheck_interval, then the longest request.
func terminationGracePeriod(env map[string]string) (graceSeconds int64) {
	timeout := func(name string, defaultValue time.Duration) time.Duration {
		if d, err := settings.ParseDuration(env[name]); err == nil {
			return d
		}
		return defaultValue
	}
	write := timeout("write_timeout", defaultWriteTimeout)
	longest := max(write, timeout("exec_timeout", 0), timeout("read_timeout", 0), timeout("shutdown_timeout", 0))
	grace := timeout("healthcheck_interval", write) + longest
	if drain := DrainTimesOf(env); drain != nil { // fwatchdog has further settings, such as kill_grace
		grace = max(grace, drain.Total())
	}
	grace = max(minGracePeriod, min(grace, 7*24*time.Hour))
	return int64((grace + time.Second - 1) / time.Second)
}

func environment(d *types.FunctionDeployment) map[string]string {
	env := map[string]string{NameVariable: d.Service}
	if d.Namespace != "" {
		env[NamespaceVariable] = d.Namespace
	}
	ownDisk := slices.ContainsFunc([]string{"disk_size", "disk_path", "WATCHDOG_DISK_PATH", "TMPDIR"}, func(name string) bool { return d.EnvVars[name] != "" })
	if d.ReadOnlyRootFilesystem && !ownDisk {
		env[DiskSizeVariable] = DiskSize
	}
	maps.Copy(env, d.EnvVars)
	if d.EnvProcess != "" {
		env["fprocess"] = d.EnvProcess
	}
	return env
}

// toEnvVars returns env as a list. A manifest without a namespace can be applied to any, which
// the pod then finds out itself.
func toEnvVars(env map[string]string) []core.EnvVarApplyConfiguration {
	var all []core.EnvVarApplyConfiguration
	for _, name := range slices.Sorted(maps.Keys(env)) {
		all = append(all, *core.EnvVar().WithName(name).WithValue(env[name]))
	}
	if _, given := env[NamespaceVariable]; !given {
		all = append(all, *core.EnvVar().WithName(NamespaceVariable).
			WithValueFrom(core.EnvVarSource().WithFieldRef(core.ObjectFieldSelector().WithAPIVersion("v1").WithFieldPath("metadata.namespace"))))
	}
	return all
}

func envToMap(env []core.EnvVarApplyConfiguration) map[string]string {
	values := map[string]string{}
	for _, e := range env {
		values[deref(e.Name)] = deref(e.Value)
	}
	return values
}

// quantities returns the amounts of r by the name of the resource, without empty ones.
func quantities(r *types.FunctionResources) map[corev1.ResourceName]string {
	if r == nil {
		return nil
	}
	all := map[corev1.ResourceName]string{
		corev1.ResourceMemory: r.Memory, corev1.ResourceCPU: r.CPU,
		"nvidia.com/gpu": r.NvidiaGPU, "amd.com/gpu": r.AmdGPU, "intel.com/gpu": r.IntelGPU,
	}
	maps.DeleteFunc(all, func(_ corev1.ResourceName, amount string) bool { return amount == "" })
	return all
}

func resources(r *types.FunctionResources) corev1.ResourceList {
	var list corev1.ResourceList
	for name, amount := range quantities(r) {
		if list == nil {
			list = corev1.ResourceList{}
		}
		list[name] = resource.MustParse(amount) // Validate has parsed it before
	}
	return list
}

func setReadOnly(pod *core.PodSpecApplyConfiguration, c *core.ContainerApplyConfiguration, readOnly bool) {
	removeMount(pod, c, tmpPath)
	if c.SecurityContext != nil {
		c.SecurityContext.ReadOnlyRootFilesystem = nil
	}
	if !readOnly {
		return
	}
	if c.SecurityContext == nil {
		c.SecurityContext = core.SecurityContext()
	}
	c.SecurityContext.WithReadOnlyRootFilesystem(true)
	c.WithVolumeMounts(core.VolumeMount().WithName(tmpVolume).WithMountPath(tmpPath))
	pod.WithVolumes(core.Volume().WithName(tmpVolume).WithEmptyDir(core.EmptyDirVolumeSource().WithSizeLimit(resource.MustParse(tmpSize))))
}

// setSecrets mounts secrets as files. pullSecrets are used to pull the image instead.
func setSecrets(pod *core.PodSpecApplyConfiguration, c *core.ContainerApplyConfiguration, names, pullSecrets []string) {
	removeMount(pod, c, secretsPath)
	pod.ImagePullSecrets = nil
	files := core.ProjectedVolumeSource()
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		if slices.Contains(pullSecrets, name) {
			pod.WithImagePullSecrets(core.LocalObjectReference().WithName(name))
		} else {
			files.WithSources(core.VolumeProjection().WithSecret(core.SecretProjection().WithName(name)))
		}
	}
	if len(files.Sources) > 0 {
		c.WithVolumeMounts(core.VolumeMount().WithName(secretsVolume).WithMountPath(secretsPath).WithReadOnly(true))
		pod.WithVolumes(core.Volume().WithName(secretsVolume).WithProjected(files))
	}
}

// removeMount removes what is mounted at a path, with its volume.
func removeMount(pod *core.PodSpecApplyConfiguration, c *core.ContainerApplyConfiguration, path string) {
	i := slices.IndexFunc(c.VolumeMounts, func(m core.VolumeMountApplyConfiguration) bool { return deref(m.MountPath) == path })
	if i < 0 {
		return
	}
	name := deref(c.VolumeMounts[i].Name)
	c.VolumeMounts = slices.Delete(c.VolumeMounts, i, i+1)
	pod.Volumes = slices.DeleteFunc(pod.Volumes, func(v core.VolumeApplyConfiguration) bool { return deref(v.Name) == name })
}

// Service returns the Service of a function. d must be valid.
func Service(d *types.FunctionDeployment) *core.ServiceApplyConfiguration {
	service := core.Service(d.Service, d.Namespace).
		WithLabels(map[string]string{FunctionLabel: d.Service, ManagedByLabel: ManagedBy}).
		WithSpec(core.ServiceSpec().WithSelector(map[string]string{FunctionLabel: d.Service}).
			WithPorts(core.ServicePort().WithName("http").WithPort(functionPort).WithProtocol(corev1.ProtocolTCP).WithTargetPort(intstr.FromString("http"))))
	if d.Namespace == "" {
		service.Namespace = nil
	}
	return service
}

// deref returns what p points to, or the zero value.
func deref[T any](p *T) (v T) {
	if p != nil {
		v = *p
	}
	return v
}
