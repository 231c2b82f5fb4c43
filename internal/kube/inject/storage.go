package inject

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/weir-run/weir/internal/kube/kubespec"
)

// Where a workload keeps data, and whether that outlives its pods.

var (
	dataVolumePattern    = wholeWordPattern(`data|(pg|app|user)data|datadir|db|database|sqlite|storage|store|state|uploads?|media|files|mnesia`)
	scratchVolumePattern = wholeWordPattern(`te?mp|tmp(fs|dir)|scratch|work-?dir|caches?|run|pids?|locks?|sock(et)?s?|uds|ipc|cloudsql|shm|logs?|etc|conf(ig)?|configdb|` +
		`certs?|tls|ssl|secrets?|tokens?|keys|bin|plugins|static|assets|nginx|npm`)
	// nonDataPathPattern matches where a database has other things than its data.
	nonDataPathPattern = regexp.MustCompile(`backup|dump|initdb|^/(etc|var/log)/`)
)

// volumeSourceOf returns the source of a volume. The default is an emptyDir.
func volumeSourceOf(v *node) kubespec.Volume {
	for _, f := range v.entries() {
		if s := f.value; f.name != "name" && f.name != "emptyDir" && !s.isMissingOrNull() {
			return kubespec.Volume{
				Kind: f.name, Path: s.get("path").String(), Type: s.get("type").String(), Driver: s.get("driver").String(),
				ReadOnly: yamlBooleans[s.get("readOnly").String()],
			}
		}
	}
	return kubespec.Volume{Kind: "emptyDir"}
}

func filterByName(all []*node, name string) []*node {
	return filter(all, func(n *node) bool { return n.get("name").String() == name })
}

func writableMounts(c *node) []*node {
	return filter(slices.Concat(c.get("volumeMounts").list(), c.get("volumeDevices").list()), func(m *node) bool { return !yamlBooleans[m.get("readOnly").String()] })
}

// writableMountsWithLifetime returns the mounts that a container can write to, of volumes with one of these lifetimes.
func (w *workload) writableMountsWithLifetime(c *node, want ...kubespec.VolumeLifetime) []*node {
	return filter(writableMounts(c), func(m *node) bool {
		name, has := m.get("name").String(), kubespec.NoDataLifetime
		if slices.ContainsFunc(w.node.get("spec", "volumeClaimTemplates").list(), func(t *node) bool { return nameOf(t) == name }) {
			has = kubespec.PersistentLifetime
		} else if volumes := filterByName(w.podSpec().get("volumes").list(), name); len(volumes) > 0 {
			has = volumeSourceOf(volumes[0]).Lifetime()
		}
		return slices.Contains(want, has)
	})
}

func mountPath(mount *node) string { return path.Clean(mount.get("mountPath").String()) }

// ephemeralDataMounts returns the mounts of a container that may have data and end with the pod. certain is true if
// the name of one says that it has data.
func (w *workload) ephemeralDataMounts(c *node) (mounts []*node, certain bool) {
	lasting := w.writableMountsWithLifetime(c, kubespec.PersistentLifetime)
	mounts = filter(w.writableMountsWithLifetime(c, kubespec.PodLifetime, kubespec.UnknownLifetime), func(m *node) bool {
		dir, volumeName := mountPath(m), m.get("name").String()
		if strings.HasPrefix(dir, "/.") || // the dotfiles of a user without a home
			slices.ContainsFunc(lasting, func(l *node) bool { return strings.HasPrefix(mountPath(l), dir+"/") }) {
			return false
		}
		// The innermost name that says something decides: /data/cache is a cache.
		for _, name := range slices.Backward(append([]string{volumeName, m.get("subPath").String()}, strings.Split(dir, "/")...)) {
			if scratchVolumePattern.MatchString(name) {
				return false
			} else if dataVolumePattern.MatchString(name) {
				certain = true
				return true
			}
		}
		// What an init container fills is there again after each start.
		return strings.HasPrefix(dir, "/var/lib/") || !slices.ContainsFunc(w.podSpec().get("initContainers").list(), func(init *node) bool {
			return init != c && len(filterByName(init.get("volumeMounts").list(), volumeName)) > 0
		})
	})
	return mounts, certain
}

// WhyDataIsLost is the test by which weir inject leaves a workload out, for the Kubernetes provider. object is a
// Deployment or StatefulSet in JSON. The result is "" if it has no data that ends with its pods.
func WhyDataIsLost(object []byte) string {
	parsed, err := document{text: string(object), json: true}.parse()
	if err != nil {
		return "its manifest cannot be checked, because " + err.Error()
	}
	return (&workload{node: parsed}).whyDataIsLost()
}

// whyDataIsLost returns why the workload has data that ends with its pods, or "".
func (w *workload) whyDataIsLost() string {
	if w.node.get("spec", "persistentVolumeClaimRetentionPolicy", "whenScaled").String() == "Delete" && len(w.node.get("spec", "volumeClaimTemplates").list()) > 0 {
		return "persistentVolumeClaimRetentionPolicy.whenScaled is Delete, which deletes its volumes, so weir keeps it running"
	}
	for _, c := range w.databaseContainers() {
		_, fleeting := w.ephemeralDataMounts(c)
		if fleeting || !slices.ContainsFunc(w.writableMountsWithLifetime(c, kubespec.PersistentLifetime), func(m *node) bool { return !nonDataPathPattern.MatchString(mountPath(m)) }) {
			return fmt.Sprintf("the container %.80q is a database or broker without a lasting volume", c.get("name"))
		}
	}
	if dirs := w.ephemeralDataPaths(); len(dirs) > 0 {
		return fmt.Sprintf("it writes to %.1000s, and only a volume such as a PersistentVolumeClaim outlasts a pod", strings.Join(dirs, ", "))
	}
	return ""
}

// ephemeralDataPaths returns the quoted paths of all mounts whose data ends with the pod.
func (w *workload) ephemeralDataPaths() (dirs []string) {
	for _, c := range w.longRunningContainers() {
		mounts, _ := w.ephemeralDataMounts(c)
		for _, m := range mounts {
			if dir := fmt.Sprintf("%.200q", mountPath(m)); !slices.Contains(dirs, dir) {
				dirs = append(dirs, dir)
			}
		}
	}
	return dirs
}

// writesSharedVolume reports whether a container can write to data that the pod's replacement also gets. The claim
// templates of a StatefulSet do not count: Kubernetes never runs two pods with the same name.
func (w *workload) writesSharedVolume(c *node) bool {
	mounts := writableMounts(c)
	return slices.ContainsFunc(w.podSpec().get("volumes").list(), func(v *node) bool {
		return len(filterByName(mounts, v.get("name").String())) > 0 && volumeSourceOf(v).MayHaveConcurrentWriters()
	})
}

// needsSingleWriter reports whether a pod must not run beside its replacement.
func (w *workload) needsSingleWriter() bool {
	return w.usesRecreateStrategy() || slices.ContainsFunc(w.allContainers(), w.writesSharedVolume)
}
