package e2e

import (
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// weir and a function run where Pod Security `restricted` is enforced. None of
// their processes runs as root or has a capability, all have a seccomp filter
// and no_new_privs, and only /tmp is writable.
func TestRestricted(t *testing.T) {
	r := restrictedRelease(t)
	// Check that the namespace enforces it.
	if _, err := r.c.kubectl("", "-n", r.namespace, "run", "unrestricted", "--image="+r.c.images+"echo:"+imageTag, "--dry-run=server"); err == nil || !strings.Contains(err.Error(), "violates PodSecurity") {
		t.Errorf("a pod without a security context: %v, want an error", err)
	}
	spec := scaleToZero("restricted", nil)
	spec.Patch = func(d map[string]any) { // the image does not decide which user runs it
		podSpec(d)["securityContext"] = map[string]any{"runAsUser": 12000, "runAsGroup": 12000}
	}
	f := r.deploy(t, spec)
	f.waitUntilZero(t)
	instances := r.instances(t, 2)
	for _, w := range instances {
		if resp, text := do(t, "POST", w.url+f.path(), strings.NewReader("unprivileged")); resp.StatusCode != 200 || text != "unprivileged" {
			t.Fatalf("%s %q", resp.Status, text)
		}
	}
	if r.c.dir == "" {
		t.Skip("needs the processes of a node on this machine")
	}
	want := map[string][]string{"weir": {"/weir"}, "restricted": {"/fwatchdog", "/echo"}}
	for container, programs := range want {
		seen := map[string]int{}
		for _, p := range r.c.processes(t, r.namespace, container) {
			seen[p.program]++
			for _, violation := range p.violations(t) {
				t.Errorf("%s, process %d (%s): %s", container, p.pid, p.program, violation)
			}
		}
		for _, program := range programs {
			if seen[program] == 0 || len(seen) != len(programs) {
				t.Errorf("%s: processes %v, want %v", container, seen, programs)
			}
		}
		t.Logf("%s: %v", container, seen)
	}
}

// faas-cli sends no security context, and the images of OpenFaaS's templates have a user name, which
// the kubelet refuses with runAsNonRoot alone. Such a function runs where `restricted` is enforced.
func TestDeployNamedUserUnderRestricted(t *testing.T) {
	c := requireNode(t)
	r := &release{c: c, namespace: c.namespace(t, "named-user"), single: true}
	c.k(t, "label", "namespace", r.namespace, "pod-security.kubernetes.io/enforce=restricted")
	r.saveLogsOnFailure(t)
	r.helm(t, "install", "replicas=1", "deploy.enabled=true", "deploy.imagePullPolicy=Never")
	w := r.instances(t, 1)[0]
	// As in testdata/faas-cli/deploy.http.
	body := fmt.Appendf(nil, `{"service":"named","image":"%secho-named-user:%s","labels":{},"annotations":{}}`, c.images, imageTag)
	if a := send(t, http.MethodPost, w.url+"/system/functions", "admin:"+password, body); a.status != http.StatusAccepted {
		t.Fatalf("deploy: %d %s", a.status, a.body)
	}
	f := r.waitForFunction(t, "named")
	if a := send(t, http.MethodPost, w.url+f.path(), "", []byte("unprivileged")); a.status != http.StatusOK || a.body != "unprivileged" {
		t.Errorf("%d %s", a.status, a.body)
	}
}

// A process is a process of a container, seen from the node.
type process struct {
	pid     int
	program string
}

// processes returns the processes of all containers of one name in a namespace.
func (c *cluster) processes(t *testing.T, namespace, container string) []process {
	t.Helper()
	return c.processesOfPods(t, namespace, "", container)
}

// processesOfPods is the same for the pods with a label.
func (c *cluster) processesOfPods(t *testing.T, namespace, label, container string) (all []process) {
	t.Helper()
	var list struct {
		Items []struct {
			Status struct {
				ContainerStatuses []struct{ Name, ContainerID string }
			}
		}
	}
	if err := c.get("/api/v1/namespaces/"+namespace+"/pods?labelSelector="+url.QueryEscape(label), &list); err != nil {
		t.Fatal(err)
	}
	ids := map[string]bool{}
	for _, p := range list.Items {
		for _, s := range p.Status.ContainerStatuses {
			if _, id, ok := strings.Cut(s.ContainerID, "://"); ok && s.Name == container {
				ids[id] = true
			}
		}
	}
	groups, err := filepath.Glob("/proc/[0-9]*/cgroup")
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range groups {
		text, err := os.ReadFile(path)
		if err != nil {
			continue // the process has exited
		}
		for id := range ids {
			if !strings.Contains(string(text), id) {
				continue
			}
			pid, _ := strconv.Atoi(strings.Split(path, "/")[2])
			program, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", pid))
			if err != nil {
				t.Fatal(err)
			}
			all = append(all, process{pid, program})
		}
	}
	return all
}

// violations lists the privileges that the process should not have. It may write to the paths
// in writable.
func (p process) violations(t *testing.T, writable ...string) (all []string) {
	t.Helper()
	read := func(name string) string {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", p.pid, name))
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	status := map[string]string{}
	for line := range strings.Lines(read("status")) {
		name, value, _ := strings.Cut(line, ":")
		status[name] = strings.Join(strings.Fields(value), " ")
	}
	for _, name := range []string{"Uid", "Gid"} {
		for id := range strings.FieldsSeq(status[name]) {
			if id == "0" {
				all = append(all, name+" "+status[name])
				break
			}
		}
	}
	for _, name := range []string{"CapInh", "CapPrm", "CapEff", "CapBnd", "CapAmb"} {
		if bits, err := strconv.ParseUint(status[name], 16, 64); err != nil || bits != 0 {
			all = append(all, name+" "+status[name])
		}
	}
	if status["NoNewPrivs"] != "1" {
		all = append(all, "NoNewPrivs "+status["NoNewPrivs"])
	}
	if status["Seccomp"] != "2" { // mode 2 is a filter
		all = append(all, "Seccomp "+status["Seccomp"])
	}
	for line := range strings.Lines(read("mountinfo")) {
		// ID parent device root POINT OPTIONS …
		f := strings.Fields(line)
		if len(f) < 6 || isKernelFilesystem(f[4]) {
			continue
		}
		canWrite := !strings.HasPrefix(f[5]+",", "ro,")
		switch f[4] {
		case "/tmp", "/etc/hosts", "/etc/hostname", "/etc/resolv.conf":
			// The mounts of the kubelet's files are writable, but the files belong to
			// root.
		default:
			if canWrite && !slices.Contains(writable, f[4]) {
				all = append(all, "can write to "+f[4]+": "+f[5])
			}
		}
	}
	return all
}

// isKernelFilesystem reports whether the kernel controls access to a mount
// point.
func isKernelFilesystem(point string) bool {
	for _, dir := range []string{"/proc", "/dev", "/sys"} {
		if point == dir || strings.HasPrefix(point, dir+"/") {
			return true
		}
	}
	return false
}
