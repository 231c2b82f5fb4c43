package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// Two releases in one namespace detect each other. The second one serves nothing and says so, until
// the first one is uninstalled.
func TestTwoReleasesInOneNamespace(t *testing.T) {
	c := requireNode(t)
	r := c.install(t, "e2e-two")
	f := r.deploy(t, scaleToZero("f", nil))
	c.helm(t, "install", "second", root+"/chart", "-n", r.namespace, "--set", "image.repository="+c.images+"weir", "--set", "image.tag="+imageTag,
		"--set", "replicas=1", "--set", "resources.requests.cpu=10m")
	var second string
	eventually(t, "the second weir runs", func() error {
		pods, err := c.pods(r.namespace, "app.kubernetes.io/instance=second")
		if err == nil && (len(pods) != 1 || pods[0].Status.PodIP == "") {
			err = fmt.Errorf("%d pods", len(pods))
		}
		if err == nil {
			second = "http://" + pods[0].Status.PodIP + ":8080"
			_, err = plainClient.Get(second + "/healthz")
		}
		return err
	})
	const text = "leaves it alone"
	for _, path := range []string{"/healthz", f.path()} {
		eventually(t, "the second weir explains why it does not serve", func() error {
			if a := send(t, "GET", second+path, "", nil); a.status != 503 || !strings.Contains(a.body, text) || !strings.Contains(a.body, r.namespace+"/weir") {
				return fmt.Errorf("%s: %d %s", path, a.status, a.body)
			}
			return nil
		})
	}
	pods, err := c.pods(r.namespace, "app.kubernetes.io/instance=second")
	if err != nil || pods[0].ready() {
		t.Errorf("the second weir is ready, %v", err)
	}
	eventually(t, "an Event", func() error {
		events, err := c.kubectl("", "-n", r.namespace, "get", "events", "--field-selector", "reason=SeveralWeirs", "-o", "jsonpath={.items[*].message}")
		if err == nil && !strings.Contains(events, text) {
			err = fmt.Errorf("%q", events)
		}
		return err
	})
	if err := expectHello(r.service(t, "weir") + f.path()); err != nil {
		t.Errorf("the first release: %v", err)
	}
	c.helm(t, "uninstall", "weir", "-n", r.namespace)
	begin := time.Now()
	eventually(t, "the second weir serves", func() error { return expectHello(second + f.path()) })
	t.Logf("%v after the first release was uninstalled", time.Since(begin))
}

// remaining lists the objects of a namespace, except for those that Kubernetes creates itself.
func (c *cluster) remaining(t *testing.T, namespace string) []string {
	t.Helper()
	kinds := strings.Join(strings.Fields(c.k(t, "api-resources", "--namespaced", "--verbs=list", "-o", "name")), ",")
	var rest []string
	for name := range strings.FieldsSeq(c.k(t, "-n", namespace, "get", kinds, "-o", "name", "--ignore-not-found")) {
		if !strings.HasPrefix(name, "event") && name != "configmap/kube-root-ca.crt" && name != "serviceaccount/default" {
			rest = append(rest, name)
		}
	}
	return rest
}

func (c *cluster) waitForRemaining(t *testing.T, namespace string, want ...string) {
	t.Helper()
	eventually(t, "everything is deleted", func() error {
		if rest := c.remaining(t, namespace); strings.Join(rest, " ") != strings.Join(want, " ") {
			return fmt.Errorf("%q", rest)
		}
		return nil
	})
}

// helm uninstall leaves only the volume of the queue.
func TestUninstall(t *testing.T) {
	c := requireNode(t)
	r := c.installWithEmbeddedStore(t, "e2e-uninstall")
	f := r.deploy(t, scaleToZero("f", nil))
	if err := expectHello(r.instances(t, 1)[0].url + f.path()); err != nil {
		t.Error(err)
	}
	c.k(t, "-n", r.namespace, "delete", "deployment,service", "f")
	c.helm(t, "uninstall", "weir", "-n", r.namespace)
	c.waitForRemaining(t, r.namespace, "persistentvolumeclaim/data-weir-0")
}

// The commands of the cluster guide work when they are pasted into a shell.
func TestClusterGuide(t *testing.T) {
	const guide = "docs/start/cluster.md"
	c := requireNode(t)
	if _, err := exec.LookPath("buildah"); err != nil {
		t.Fatal("buildah is missing: run make e2e-deps")
	}
	namespace := c.namespace(t, "e2e-readme")
	// As typed by a user: every command runs, even if one fails. At the end the port is closed.
	tool, err := program("cluster")
	if err != nil {
		t.Fatal(err)
	}
	const server = "--image=weir/echo-plain:" + imageTag + " --port=8080" // the node cannot pull nginx
	out, err := c.shell(t, namespace, "export ENGINE=buildah LOAD='"+tool+" import -dir "+c.dir+"'\n"+
		shellCommands(t, guide, "Install weir")+"code=$?\nkill %1\n[ $code = 0 ] || exit $code\n"+
		strings.Replace(shellCommands(t, guide, "Scale a Deployment to zero"), "--image=nginx --port=80", server, 1))
	t.Log(out)
	if err != nil || !strings.Contains(out, "HTTP/1.1 200 OK") || !strings.Contains(out, "Hello, world") {
		t.Errorf("the commands have ended with %v; want no error, and 200 with Hello, world in their output", err)
	}
	waitForZero := func(name string) {
		eventually(t, name+" is at zero", func() error {
			pods, err := c.pods(namespace, "app="+name)
			if err == nil && len(pods) > 0 {
				err = fmt.Errorf("%d pods", len(pods))
			}
			return err
		})
	}
	c.k(t, "-n", namespace, "annotate", "--overwrite", "deployment", "web", "weir/zero-after=5s")
	waitForZero("web")
	address := c.k(t, "-n", namespace, "get", "service", "web", "-o", "jsonpath={.spec.clusterIP}")
	if err := expectHello("http://" + address + ":8080/"); err != nil {
		t.Error(err)
	}
	waitForZero("web") // so that the guide's last step must bring it back
	if out, err := c.shell(t, namespace, "set -e\nPATH=$PWD/bin:$PATH\n"+shellCommands(t, guide, "Remove it")); err != nil {
		t.Errorf("the commands that remove weir: %v\n%s", err, out)
	}
	c.k(t, "-n", namespace, "delete", "deployment,service", "web")
	c.waitForRemaining(t, namespace)
}

// shellCommands returns the shell commands in one section of a page.
func shellCommands(t *testing.T, page, heading string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, page))
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(text), "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	var script strings.Builder
	for i, block := range strings.Split(section, "\n```") {
		if text, ok := strings.CutPrefix(block, "sh\n"); ok && i%2 == 1 {
			script.WriteString(text + "\n")
		}
	}
	if script.Len() == 0 {
		t.Fatalf("%s has no commands in the section %q", page, heading)
	}
	return script.String()
}

// shell runs a script in the checkout, with kubectl and helm for a namespace, and returns its output.
func (c *cluster) shell(t *testing.T, namespace, script string) (string, error) {
	t.Helper()
	kubeconfig, err := os.ReadFile(c.kubeconfig)
	if err != nil {
		t.Fatal(err)
	}
	own := filepath.Join(c.home, namespace+".kubeconfig")
	if err := os.WriteFile(own, kubeconfig, 0o600); err != nil {
		t.Fatal(err)
	}
	c.k(t, "config", "set-context", "--current", "--namespace="+namespace, "--kubeconfig="+own)
	cmd := exec.Command("bash", "-s")
	cmd.Stdin, cmd.Dir = strings.NewReader(script), root
	cmd.Env = append(os.Environ(), "KUBECONFIG="+own, "HELM_CACHE_HOME="+c.home, "HELM_CONFIG_HOME="+c.home, "HELM_DATA_HOME="+c.home,
		"PATH="+filepath.Dir(c.kubectlBin)+":"+os.Getenv("PATH"))
	out, err := cmd.CombinedOutput()
	return string(out), err
}
