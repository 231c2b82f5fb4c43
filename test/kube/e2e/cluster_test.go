package e2e

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/programtest"
)

const imageTag = "e2e"

// waitTimeout is the longest time to wait for a condition on a busy machine. It does not say how
// long the condition should take. Its default is longer than in other tests, because some of these
// wait for the autoscaler's windows and schedules.
var waitTimeout = func() time.Duration {
	if os.Getenv("WAIT_TIMEOUT") == "" {
		programtest.WaitTimeout = 3 * time.Minute
	}
	return programtest.WaitTimeout
}()

// testCluster is the cluster of the tests, or nil if they are skipped.
var testCluster *cluster

// A cluster is the Kubernetes cluster that the tests use.
type cluster struct {
	kubeconfig string
	dir        string // directory of the node; empty if the cluster is not a node of this machine
	images     string // prefix of the names of all images
	kubectlBin string
	helmBin    string
	home       string // home of helm

	server string
	client *http.Client

	namespaces []string // to delete at the end
	volumes    []string
	shared     *release
	services   *release // see serviceRelease
	// sharedNamespaces outlive the test that has created them.
	sharedNamespaces []string
}

// requireCluster skips the test if there is no cluster.
func requireCluster(t *testing.T) *cluster {
	t.Helper()
	if testCluster == nil {
		t.Skipf("needs a Kubernetes node: run make e2e, or set %s=1 as root", envNode)
	}
	return testCluster
}

// requireNode skips the test unless the cluster is a node of this machine: only
// there can tests read the audit log, connect to pods, and cause faults.
func requireNode(t *testing.T) *cluster {
	t.Helper()
	c := requireCluster(t)
	if c.dir == "" {
		t.Skip("needs a node of this machine: " + envNode + "=1")
	}
	return c
}

// shortOrLong returns short, or long if E2E_LONG is set.
func shortOrLong[T any](short, long T) T {
	if os.Getenv(envLong) == "" {
		return short
	}
	return long
}

// expectWithin checks a limit of real time. That fails the test only if E2E_LONG is set, because a
// busy machine can exceed any limit.
func expectWithin(t *testing.T, what string, took, limit time.Duration) {
	t.Helper()
	if took > limit {
		shortOrLong(t.Logf, t.Errorf)("%s: %v, want at most %v", what, took, limit)
	}
}

func (c *cluster) connect() (err error) {
	if c.kubectlBin, err = program("kubectl"); err != nil {
		return err
	}
	if c.helmBin, err = program("helm"); err != nil {
		return err
	}
	text, err := exec.Command(c.kubectlBin, "--kubeconfig", c.kubeconfig, "config", "view", "--raw", "--minify", "-o", "json").Output()
	if err != nil {
		return fmt.Errorf("kubeconfig %s: %w", c.kubeconfig, err)
	}
	var config struct {
		Clusters []struct {
			Name    string
			Cluster struct {
				Server string
				CA     []byte `json:"certificate-authority-data"`
			}
		}
		Users []struct {
			User struct {
				Cert []byte `json:"client-certificate-data"`
				Key  []byte `json:"client-key-data"`
			}
		}
	}
	if err := json.Unmarshal(text, &config); err != nil {
		return fmt.Errorf("kubeconfig %s: %w", c.kubeconfig, err)
	}
	if len(config.Clusters) != 1 || len(config.Users) != 1 {
		return fmt.Errorf("kubeconfig %s: expected a current context with a cluster and a user", c.kubeconfig)
	}
	if name := config.Clusters[0].Name; c.dir == "" && name != os.Getenv(envCluster) {
		return fmt.Errorf("the cluster of %s is %q, but %s is %q: they must be equal", c.kubeconfig, name, envCluster, os.Getenv(envCluster))
	}
	if c.home, err = os.MkdirTemp("", "weir-e2e-helm-"); err != nil {
		return err
	}
	c.server = config.Clusters[0].Cluster.Server
	certificate, err := tls.X509KeyPair(config.Users[0].User.Cert, config.Users[0].User.Key)
	if err != nil { // a user without a certificate: use kubectl
		return nil
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(config.Clusters[0].Cluster.CA)
	c.client = &http.Client{Transport: &http.Transport{
		TLSClientConfig:     &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{certificate}},
		MaxIdleConnsPerHost: 16,
	}}
	return nil
}

// get reads a path of the API server into v.
func (c *cluster) get(path string, v any) error {
	if c.client == nil {
		text, err := exec.Command(c.kubectlBin, "--kubeconfig", c.kubeconfig, "get", "--raw", path).Output()
		if err != nil {
			return fmt.Errorf("GET %s: %w", path, err)
		}
		return json.Unmarshal(text, v)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, c.server+path, nil)
	if err != nil {
		return err
	}
	resp, err := c.client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return err
	}
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("GET %s: %s: %.200s", path, resp.Status, body)
	}
	return json.Unmarshal(body, v)
}

// kubectl runs kubectl with text as its standard input and returns its standard
// output.
func (c *cluster) kubectl(text string, args ...string) (string, error) {
	cmd := exec.Command(c.kubectlBin, append([]string{"--kubeconfig", c.kubeconfig}, args...)...)
	cmd.Stdin = strings.NewReader(text)
	var out, fault bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &fault
	if err := cmd.Run(); err != nil {
		return "", fmt.Errorf("kubectl %s: %w: %s", strings.Join(args, " "), err, fault.String())
	}
	return out.String(), nil
}

// k runs kubectl and fails the test if kubectl fails.
func (c *cluster) k(t *testing.T, args ...string) string {
	t.Helper()
	out, err := c.kubectl("", args...)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// apply applies a manifest.
func (c *cluster) apply(t *testing.T, namespace, manifest string) {
	t.Helper()
	if _, err := c.kubectl(manifest, "-n", namespace, "apply", "-f", "-"); err != nil {
		t.Fatal(err)
	}
}

// helm runs helm and fails the test if helm fails.
func (c *cluster) helm(t *testing.T, args ...string) string {
	t.Helper()
	out, err := c.tryHelm(args...)
	if err != nil {
		t.Fatalf("helm %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return out
}

// tryHelm runs helm.
func (c *cluster) tryHelm(args ...string) (string, error) {
	cmd := exec.Command(c.helmBin, append([]string{"--kubeconfig", c.kubeconfig}, args...)...)
	cmd.Env = append(os.Environ(), "HELM_CACHE_HOME="+c.home, "HELM_CONFIG_HOME="+c.home, "HELM_DATA_HOME="+c.home)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// fault causes a fault of the node; args are those of `cluster fault`.
func (c *cluster) fault(t *testing.T, args ...string) {
	t.Helper()
	tool, err := program("cluster")
	if err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command(tool, append([]string{"fault", "-dir", c.dir}, args...)...).CombinedOutput(); err != nil {
		t.Fatalf("cluster fault %s: %v\n%s", strings.Join(args, " "), err, out)
	}
}

// nodeIP is the address at which pods reach the servers of a test.
func (c *cluster) nodeIP(t *testing.T) string {
	t.Helper()
	var nodes struct {
		Items []struct {
			Status struct {
				Addresses []struct{ Type, Address string }
			}
		}
	}
	if err := c.get("/api/v1/nodes", &nodes); err != nil {
		t.Fatal(err)
	}
	return nodes.Items[0].Status.Addresses[0].Address
}

// namespace creates a namespace whose name starts with prefix. On the tests' own node, it is
// deleted after the test, because the pods of all tests together would overload the node.
func (c *cluster) namespace(t *testing.T, prefix string) string {
	t.Helper()
	if c.dir == "" && len(c.namespaces) > 0 {
		t.Skip("needs another namespace; on an existing cluster the tests use only one")
	}
	name := fmt.Sprintf("%s-%04x", prefix, rand.IntN(1<<16))
	c.namespaces = append(c.namespaces, name)
	c.k(t, "create", "namespace", name)
	t.Cleanup(func() {
		if c.dir != "" && !slices.Contains(c.sharedNamespaces, name) {
			c.deleteNamespace(name)
		}
	})
	return name
}

func (c *cluster) deleteNamespace(name string) {
	if _, err := c.kubectl("", "delete", "namespace", name, "--wait=false", "--ignore-not-found"); err != nil {
		fmt.Fprintln(os.Stderr, "e2e:", err)
	}
}

// remove deletes the namespaces and volumes that the tests created.
func (c *cluster) remove() {
	for _, name := range c.namespaces {
		c.deleteNamespace(name)
	}
	for _, name := range c.volumes {
		if _, err := c.kubectl("", "delete", "persistentvolume", name, "--wait=false", "--ignore-not-found"); err != nil {
			fmt.Fprintln(os.Stderr, "e2e:", err)
		}
	}
	os.RemoveAll(c.home)
}

// eventually waits until ask returns no error.
func eventually(t *testing.T, what string, ask func() error) {
	t.Helper()
	programtest.WaitFor(t, what, ask)
}

// saveForFailedTest writes text to a file in the test's log directory.
func (c *cluster) saveForFailedTest(t *testing.T, name, text string) {
	dir := os.Getenv(envLogs)
	if dir == "" {
		dir = filepath.Join(cmp.Or(c.dir, os.TempDir()), "failed")
	}
	path := filepath.Join(dir, strings.ReplaceAll(t.Name(), "/", "_"), name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o644)); err != nil {
		t.Log(err)
		return
	}
	t.Logf("saved: %s", path)
}
