package kube

import (
	"bufio"
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	authenticationv1 "k8s.io/api/authentication/v1"
	autoscalingv1 "k8s.io/api/autoscaling/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/client"
	"github.com/weir-run/weir/internal/kube/pods/podtest"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/providertest"
	"github.com/weir-run/weir/test/support/programtest"
)

// kubeBin is the environment variable with the directory of kube-apiserver and
// kube-controller-manager, such as bin/kube. etcd is taken from
// there or from PATH.
const kubeBin = "WEIR_KUBE_BIN"

var (
	waitTimeout = programtest.WaitTimeout
	eventually  = programtest.Eventually
)

// cluster is a real API server with etcd and the controllers that create pods. nodeAgent
// replaces the scheduler and the kubelet.
type cluster struct {
	dir, address string
	admin        kubernetes.Interface
	writes       *writeLog
	mu           sync.Mutex
	server       *exec.Cmd
	etcdPort     int
	stop         []func()

	agent           nodeAgent
	stopControllers func()
}

const adminToken = "admin-of-the-test"

var shared struct {
	once sync.Once
	c    *cluster
	err  error
}

// realCluster returns the cluster that all tests of a run share.
func realCluster(t *testing.T) *cluster {
	t.Helper()
	if os.Getenv(kubeBin) == "" {
		t.Skip("needs an API server in " + kubeBin + ": make e2e-smoke-deps test-race")
	}
	shared.once.Do(func() { shared.c, shared.err = startCluster(t, os.Getenv(kubeBin)) })
	if shared.err != nil {
		t.Fatal(shared.err)
	}
	return shared.c
}

func startCluster(t *testing.T, bin string) (*cluster, error) {
	dir, err := os.MkdirTemp("", "weir-kube-")
	if err != nil {
		return nil, err
	}
	c := &cluster{dir: dir}
	fail := func(err error) (*cluster, error) { c.close(); return nil, err }
	etcd := filepath.Join(bin, "etcd")
	if _, err := os.Stat(etcd); err != nil {
		if etcd, err = exec.LookPath("etcd"); err != nil {
			return fail(fmt.Errorf("etcd: %w (Debian's package is etcd-server)", err))
		}
	}
	c.etcdPort = programtest.FreePort(t)
	client, peer := fmt.Sprintf("http://127.0.0.1:%d", c.etcdPort), fmt.Sprintf("http://127.0.0.1:%d", programtest.FreePort(t))
	if _, err := c.start("etcd", etcd, "--data-dir", filepath.Join(dir, "etcd"), "--unsafe-no-fsync",
		"--listen-client-urls", client, "--advertise-client-urls", client,
		"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", "default="+peer); err != nil {
		return fail(err)
	}
	if err := c.writeFiles(); err != nil {
		return fail(err)
	}
	c.address = fmt.Sprintf("127.0.0.1:%d", programtest.FreePort(t))
	if err := c.startServer(bin); err != nil {
		return fail(err)
	}
	if c.admin, err = kubernetes.NewForConfig(c.config(adminToken)); err != nil {
		return fail(err)
	}
	c.agent.api = c.admin
	if err := c.startControllers(bin); err != nil {
		return fail(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	c.stop = append(c.stop, cancel)
	c.writes = recordWrites(ctx, c.admin)
	return c, nil
}

// startControllers starts the controller manager and the node agent.
func (c *cluster) startControllers(bin string) error {
	cmd, err := c.start("controllers", filepath.Join(bin, "kube-controller-manager"),
		"--kubeconfig", c.kubeconfig("controllers", adminToken, ""), "--leader-elect=false", "--secure-port=0",
		"--kube-api-qps=500", "--kube-api-burst=1000", "--concurrent-gc-syncs=4", "--concurrent-deployment-syncs=10",
		"--controllers=deployment-controller,replicaset-controller,statefulset-controller,garbage-collector-controller")
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	c.stop = append(c.stop, cancel)
	c.stopControllers = func() { cancel(); cmd.Process.Kill(); cmd.Wait() }
	go c.agent.run(ctx)
	return nil
}

// writeFiles writes keys, tokens and the audit policy for the API server.
func (c *cluster) writeFiles() error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	der, err := x509.MarshalECPrivateKey(key)
	if err != nil {
		return err
	}
	return errors.Join(
		os.WriteFile(c.path("sa.key"), pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: der}), 0o600),
		os.WriteFile(c.path("tokens.csv"), []byte(adminToken+",admin,admin,system:masters\n"), 0o600),
		os.WriteFile(c.path("audit.yaml"), []byte("apiVersion: audit.k8s.io/v1\nkind: Policy\nomitStages: [RequestReceived]\nrules:\n- level: Metadata\n"), 0o600))
}

func (c *cluster) path(name string) string { return filepath.Join(c.dir, name) }

// startServer starts the API server and waits until it is ready.
func (c *cluster) startServer(bin string) error {
	_, port, _ := net.SplitHostPort(c.address)
	cmd, err := c.start("apiserver", filepath.Join(bin, "kube-apiserver"),
		"--etcd-servers", fmt.Sprintf("http://127.0.0.1:%d", c.etcdPort),
		"--bind-address", "127.0.0.1", "--secure-port", port, "--cert-dir", c.path("certs"),
		"--advertise-address", "198.51.100.1", // never used, but needed without a default route
		"--service-cluster-ip-range", "198.51.101.0/24", "--endpoint-reconciler-type", "none",
		"--service-account-issuer", "https://weir.test", "--service-account-key-file", c.path("sa.key"),
		"--service-account-signing-key-file", c.path("sa.key"),
		"--authorization-mode", "RBAC", "--token-auth-file", c.path("tokens.csv"),
		"--disable-admission-plugins", "ServiceAccount", "--shutdown-delay-duration", "0s",
		"--audit-policy-file", c.path("audit.yaml"), "--audit-log-path", c.path("audit.log"),
		"--feature-gates", "HPAScaleToZero=true",
		"--max-requests-inflight", "2000", "--max-mutating-requests-inflight", "1000")
	if err != nil {
		return err
	}
	c.mu.Lock()
	c.server = cmd
	c.mu.Unlock()
	client, err := rest.HTTPClientFor(c.config(adminToken))
	if err != nil {
		return err
	}
	err = programtest.Poll(func() error {
		response, err := client.Get("https://" + c.address + "/readyz")
		if err != nil {
			return err
		}
		response.Body.Close()
		if response.StatusCode != http.StatusOK {
			return errors.New(response.Status)
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("kube-apiserver is not ready: %w\n%s", err, tail(c.path("apiserver.log")))
	}
	return nil
}

// requireAlone panics if the test is parallel. A test that stops the API server, serves all
// namespaces or changes an object outside its namespace would disturb the others.
func requireAlone(t *testing.T) { t.Setenv("WEIR_TEST_ALONE", t.Name()) }

// stopServer kills the API server. The returned function starts it again.
//
// The controllers restart with it. Their informers would reconnect one by one, for up to a minute. A ReplicaSet
// whose pod comes and goes unseen in that time gets no other for five minutes (kubernetes/kubernetes#129795).
func (c *cluster) stopServer(t *testing.T) (restart func()) {
	t.Helper()
	requireAlone(t)
	c.mu.Lock()
	cmd := c.server
	c.mu.Unlock()
	c.stopControllers()
	cmd.Process.Kill()
	cmd.Wait()
	var once sync.Once
	restart = func() {
		once.Do(func() {
			must(t, c.startServer(os.Getenv(kubeBin)))
			must(t, c.startControllers(os.Getenv(kubeBin)))
		})
	}
	t.Cleanup(restart)
	return restart
}

func (c *cluster) start(name, path string, args ...string) (*exec.Cmd, error) {
	log, err := os.OpenFile(c.path(name+".log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	defer log.Close()
	cmd := exec.Command(path, args...)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start %s: %w", name, err)
	}
	c.stop = append(c.stop, func() { cmd.Process.Kill(); cmd.Wait() })
	return cmd, nil
}

func (c *cluster) close() {
	for _, stop := range c.stop {
		stop()
	}
	os.RemoveAll(c.dir)
}

func (c *cluster) config(token string) *rest.Config {
	return &rest.Config{
		Host: "https://" + c.address, BearerToken: token, QPS: -1,
		TLSClientConfig: rest.TLSClientConfig{Insecure: true},
	}
}

// kubeconfig writes a kubeconfig file and returns its path.
func (c *cluster) kubeconfig(name, token, namespace string) string {
	path := c.path(name + ".kubeconfig")
	text := fmt.Sprintf(`apiVersion: v1
kind: Config
clusters: [{name: test, cluster: {server: "https://%s", insecure-skip-tls-verify: true}}]
users: [{name: test, user: {token: %q}}]
contexts: [{name: test, context: {cluster: test, user: test, namespace: %q}}]
current-context: test
`, c.address, token, namespace)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		panic(err)
	}
	return path
}

// audit returns the lines of the audit log that contain all parts.
func (c *cluster) audit(t *testing.T, parts ...string) []string {
	t.Helper()
	file, err := os.Open(c.path("audit.log"))
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	var found []string
	lines := bufio.NewScanner(file)
	lines.Buffer(nil, 1<<20)
next:
	for lines.Scan() {
		for _, part := range parts {
			if !strings.Contains(lines.Text(), part) {
				continue next
			}
		}
		found = append(found, lines.Text())
	}
	return found
}

func tail(path string) string {
	text, _ := os.ReadFile(path)
	lines := bytes.Split(text, []byte("\n"))
	return string(bytes.Join(lines[max(0, len(lines)-15):], []byte("\n")))
}

var lastNamespace atomic.Int32

// testNamespace is a namespace in which weir's service account has exactly the permissions
// given to newTestNamespace.
type testNamespace struct {
	*cluster
	kind, namespace string
	kubeconfig      string
	lastInstance    atomic.Int32
}

// newTestNamespace creates a namespace. without, if given, removes permissions.
func newTestNamespace(t *testing.T, kind string, without ...func([]rbacv1.PolicyRule) []rbacv1.PolicyRule) *testNamespace {
	t.Helper()
	p := &testNamespace{cluster: realCluster(t), kind: kind, namespace: fmt.Sprintf("t%d", lastNamespace.Add(1))}
	ctx := t.Context()
	_, err := p.admin.CoreV1().Namespaces().Create(ctx, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: p.namespace}}, metav1.CreateOptions{})
	must(t, err)
	t.Cleanup(func() { p.clear(t) })
	rules := append(functionRules(p.namespace, "weir"), ownRules("weir")...)
	for _, change := range without {
		rules = change(rules)
	}
	p.kubeconfig = p.account(t, "weir", p.namespace, rules)
	return p
}

// account creates a service account with these rules, and returns the path of a
// kubeconfig for it.
func (p *testNamespace) account(t *testing.T, name, namespace string, rules []rbacv1.PolicyRule) string {
	t.Helper()
	ctx := t.Context()
	meta := metav1.ObjectMeta{Name: name, Namespace: namespace}
	_, err := p.admin.CoreV1().ServiceAccounts(namespace).Create(ctx, &corev1.ServiceAccount{ObjectMeta: meta}, metav1.CreateOptions{})
	must(t, err)
	_, err = p.admin.RbacV1().Roles(namespace).Create(ctx, &rbacv1.Role{ObjectMeta: meta, Rules: rules}, metav1.CreateOptions{})
	must(t, err)
	_, err = p.admin.RbacV1().RoleBindings(namespace).Create(ctx, &rbacv1.RoleBinding{
		ObjectMeta: meta, RoleRef: rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "Role", Name: name},
		Subjects: []rbacv1.Subject{{Kind: rbacv1.ServiceAccountKind, Name: name, Namespace: namespace}},
	}, metav1.CreateOptions{})
	must(t, err)
	token, err := p.admin.CoreV1().ServiceAccounts(namespace).CreateToken(ctx, name, &authenticationv1.TokenRequest{}, metav1.CreateOptions{})
	must(t, err)
	return p.cluster.kubeconfig(namespace+"-"+name, token.Status.Token, namespace)
}

// clear deletes the workloads and pods, so that the controllers are not busy with them, and the
// Leases, because a claim for all namespaces would affect later tests. The namespace itself remains.
func (p *testNamespace) clear(t *testing.T) {
	ctx := context.Background()
	background := metav1.DeletePropagationBackground
	options := metav1.DeleteOptions{PropagationPolicy: &background}
	for _, err := range []error{
		p.admin.AppsV1().Deployments(p.namespace).DeleteCollection(ctx, options, metav1.ListOptions{}),
		p.admin.AppsV1().StatefulSets(p.namespace).DeleteCollection(ctx, options, metav1.ListOptions{}),
		p.admin.AppsV1().ReplicaSets(p.namespace).DeleteCollection(ctx, options, metav1.ListOptions{}),
		p.admin.CoreV1().Pods(p.namespace).DeleteCollection(ctx, options, metav1.ListOptions{}),
		p.admin.CoordinationV1().Leases(p.namespace).DeleteCollection(ctx, options, metav1.ListOptions{}),
	} {
		if err != nil {
			t.Error(err)
		}
	}
}

// config returns the configuration of one more instance of weir.
func (p *testNamespace) config(t *testing.T) Config {
	n := p.lastInstance.Add(1)
	return Config{
		Log:        slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelInfo})).With("weir", n),
		Kubeconfig: p.kubeconfig, Namespace: p.namespace, Identity: fmt.Sprintf("weir-%d", n),
		Lease: "weir", Peers: "app.kubernetes.io/instance=weir", Version: "test",
	}
}

func (p *testNamespace) weir(t *testing.T) *Provider {
	t.Helper()
	provider, err := New(p.config(t))
	must(t, err)
	return provider
}

func template(name string) (*metav1.LabelSelector, corev1.PodTemplateSpec) {
	labels := map[string]string{"app": name, "release": "test"}
	return &metav1.LabelSelector{MatchLabels: labels}, corev1.PodTemplateSpec{
		ObjectMeta: metav1.ObjectMeta{Labels: labels},
		Spec: corev1.PodSpec{Containers: []corev1.Container{{
			Name: "main", Image: "example.test/" + name + ":1",
			Ports: []corev1.ContainerPort{{Name: "http", ContainerPort: 8080}},
		}}},
	}
}

func (p *testNamespace) make(t *testing.T, fn providertest.Function) {
	t.Helper()
	ctx := t.Context()
	replicas := int32(fn.Replicas)
	selector, pods := template(fn.Name)
	meta := metav1.ObjectMeta{Name: fn.Name, Annotations: fn.Settings}
	if p.kind == kindStatefulSets {
		_, err := p.admin.AppsV1().StatefulSets(p.namespace).Create(ctx, &appsv1.StatefulSet{
			ObjectMeta: meta, Spec: appsv1.StatefulSetSpec{Replicas: &replicas, Selector: selector, Template: pods},
		}, metav1.CreateOptions{})
		must(t, err)
	} else {
		_, err := p.admin.AppsV1().Deployments(p.namespace).Create(ctx, &appsv1.Deployment{
			ObjectMeta: meta, Spec: appsv1.DeploymentSpec{Replicas: &replicas, Selector: selector, Template: pods},
		}, metav1.CreateOptions{})
		must(t, err)
	}
	// The controller adds an annotation first, which changes the generation.
	eventually(t, "the controller to see "+fn.Name, func() bool {
		_, observed := p.get(t, fn.Name)
		return observed
	})
}

// get returns the object's metadata, and whether its controller has seen it.
func (p *testNamespace) get(t *testing.T, name string) (metav1.ObjectMeta, bool) {
	t.Helper()
	if p.kind == kindStatefulSets {
		s, err := p.admin.AppsV1().StatefulSets(p.namespace).Get(t.Context(), name, metav1.GetOptions{})
		must(t, err)
		return s.ObjectMeta, s.Status.ObservedGeneration == s.Generation
	}
	d, err := p.admin.AppsV1().Deployments(p.namespace).Get(t.Context(), name, metav1.GetOptions{})
	must(t, err)
	return d.ObjectMeta, d.Status.ObservedGeneration == d.Generation && d.Annotations["deployment.kubernetes.io/revision"] != ""
}

func (p *testNamespace) remove(t *testing.T, ref function.Ref) {
	t.Helper()
	background := metav1.DeletePropagationBackground
	options := metav1.DeleteOptions{PropagationPolicy: &background}
	if p.kind == kindStatefulSets {
		must(t, p.admin.AppsV1().StatefulSets(ref.Namespace).Delete(t.Context(), ref.Name, options))
		return
	}
	must(t, p.admin.AppsV1().Deployments(ref.Namespace).Delete(t.Context(), ref.Name, options))
}

func (p *testNamespace) replaceSettings(t *testing.T, ref function.Ref, settings map[string]string) {
	t.Helper()
	set := func(meta *metav1.ObjectMeta) {
		maps.DeleteFunc(meta.Annotations, func(key, _ string) bool { return strings.HasPrefix(key, "weir/") })
		maps.Copy(meta.Annotations, settings)
	}
	// The controllers write the status at the same time.
	var err error
	for range 20 {
		if p.kind == kindStatefulSets {
			s, _ := p.admin.AppsV1().StatefulSets(ref.Namespace).Get(t.Context(), ref.Name, metav1.GetOptions{})
			set(&s.ObjectMeta)
			_, err = p.admin.AppsV1().StatefulSets(ref.Namespace).Update(t.Context(), s, metav1.UpdateOptions{})
		} else {
			d, _ := p.admin.AppsV1().Deployments(ref.Namespace).Get(t.Context(), ref.Name, metav1.GetOptions{})
			set(&d.ObjectMeta)
			_, err = p.admin.AppsV1().Deployments(ref.Namespace).Update(t.Context(), d, metav1.UpdateOptions{})
		}
		if err == nil {
			return
		}
	}
	must(t, err)
}

func (p *testNamespace) resize(t *testing.T, ref function.Ref, replicas int) {
	t.Helper()
	scale := &autoscalingv1.Scale{ObjectMeta: metav1.ObjectMeta{Name: ref.Name, Namespace: ref.Namespace}, Spec: autoscalingv1.ScaleSpec{Replicas: int32(replicas)}}
	var err error
	if p.kind == kindStatefulSets {
		_, err = p.admin.AppsV1().StatefulSets(ref.Namespace).UpdateScale(t.Context(), ref.Name, scale, metav1.UpdateOptions{})
	} else {
		_, err = p.admin.AppsV1().Deployments(ref.Namespace).UpdateScale(t.Context(), ref.Name, scale, metav1.UpdateOptions{})
	}
	must(t, err)
}

func (p *testNamespace) podCount(t *testing.T, ref function.Ref) int {
	t.Helper()
	pods, err := p.admin.CoreV1().Pods(ref.Namespace).List(t.Context(), metav1.ListOptions{LabelSelector: "app=" + ref.Name})
	must(t, err)
	return len(pods.Items)
}

// restart reports a restart of the container, as the kubelet does.
func (p *testNamespace) restart(t *testing.T, ref function.Ref, name string) {
	t.Helper()
	pods := p.admin.CoreV1().Pods(ref.Namespace)
	var err error
	for range 20 {
		pod, _ := pods.Get(t.Context(), name, metav1.GetOptions{})
		pod.Status.ContainerStatuses[0].RestartCount++
		if _, err = pods.UpdateStatus(t.Context(), pod, metav1.UpdateOptions{}); err == nil {
			return
		}
	}
	must(t, err)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// testProvider is a running Provider.
type testProvider struct {
	*Provider
	fleet *fleet.Fleet
	log   *logBuffer
	stop  func()
}

func (p *testNamespace) start(t *testing.T, change ...func(*Config)) *testProvider {
	t.Helper()
	cfg := p.config(t)
	l := &testProvider{log: &logBuffer{}, fleet: fleet.New(fleet.Config{Log: slog.New(slog.DiscardHandler)})}
	cfg.Log = slog.New(slog.NewTextHandler(l.log, nil))
	for _, f := range change {
		f(&cfg)
	}
	if slices.Contains(cfg.Namespaces, "*") {
		requireAlone(t)
	}
	provider, err := New(cfg)
	must(t, err)
	l.Provider = provider
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() { defer close(ended); provider.Run(ctx, l.fleet) }()
	l.stop = func() { cancel(); <-ended }
	t.Cleanup(l.stop)
	return l
}

func (l *testProvider) waitSynced(t *testing.T) *testProvider {
	t.Helper()
	select {
	case <-l.fleet.Synced():
	case <-time.After(waitTimeout):
		t.Fatalf("not synced; the log:\n%s", strings.Join(l.log.all(), "\n"))
	}
	return l
}

// function waits for the function, because the instance's watch can be behind the test's own requests.
func (l *testProvider) function(t *testing.T, ref function.Ref) *function.Function {
	t.Helper()
	var e *fleet.Entry
	eventually(t, fmt.Sprint(ref, " is known"), func() bool { e = l.fleet.Get(ref); return e != nil })
	return e.Function()
}

// wantServed checks that the instance knows the function at this moment.
func (l *testProvider) wantServed(t *testing.T, ref function.Ref) {
	t.Helper()
	if l.fleet.Get(ref) == nil {
		t.Fatalf("%s is unknown", ref)
	}
}

func (p *testNamespace) ref(name string) function.Ref {
	return function.Ref{Name: name, Namespace: p.namespace}
}

func settings(pairs ...string) map[string]string {
	all := map[string]string{"weir/function": "true", "weir/min": "0"}
	for i := 0; i < len(pairs); i += 2 {
		all[pairs[i]] = pairs[i+1]
	}
	return all
}

// touchStatus changes the object's status, as controllers do all the time.
func (p *testNamespace) touchStatus(t *testing.T, kind string, ref function.Ref) {
	t.Helper()
	patch := fmt.Appendf(nil, `{"status":{"conditions":[{"type":"Touched","status":"True","message":"%d"}]}}`, time.Now().UnixNano())
	var err error
	if strings.EqualFold(kind, kindStatefulSets) {
		_, err = p.admin.AppsV1().StatefulSets(ref.Namespace).Patch(t.Context(), ref.Name, "application/merge-patch+json", patch, metav1.PatchOptions{}, "status")
	} else {
		_, err = p.admin.AppsV1().Deployments(ref.Namespace).Patch(t.Context(), ref.Name, "application/merge-patch+json", patch, metav1.PatchOptions{}, "status")
	}
	must(t, err)
}

func (p *testNamespace) events(t *testing.T, reason string) []corev1.Event {
	t.Helper()
	list, err := p.admin.CoreV1().Events(p.namespace).List(t.Context(), metav1.ListOptions{FieldSelector: "reason=" + reason})
	must(t, err)
	return list.Items
}

// nodeAgent replaces the scheduler and the kubelet: it binds pods, reports
// them as running and ready, and deletes stopped ones after stopTime.
type nodeAgent struct {
	api  kubernetes.Interface
	last atomic.Uint32
}

// manualStatus is a label for pods whose status the test writes itself.
const manualStatus = "weir.test/manual-status"

const stopTime = 300 * time.Millisecond

func (n *nodeAgent) run(ctx context.Context) {
	factory := informers.NewSharedInformerFactory(n.api, 0)
	factory.Core().V1().Pods().Informer().AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc:    func(o any) { go n.handlePod(ctx, o.(*corev1.Pod)) },
		UpdateFunc: func(_, o any) { go n.handlePod(ctx, o.(*corev1.Pod)) },
	})
	factory.Start(ctx.Done())
	<-ctx.Done()
	factory.Shutdown()
}

func (n *nodeAgent) handlePod(ctx context.Context, pod *corev1.Pod) {
	pods := n.api.CoreV1().Pods(pod.Namespace)
	switch {
	case pod.DeletionTimestamp != nil:
		select {
		case <-ctx.Done():
		case <-time.After(stopTime):
			now := int64(0)
			pods.Delete(ctx, pod.Name, metav1.DeleteOptions{GracePeriodSeconds: &now, Preconditions: &metav1.Preconditions{UID: &pod.UID}})
		}
	case pod.Spec.NodeName == "":
		pods.Bind(ctx, &corev1.Binding{
			ObjectMeta: metav1.ObjectMeta{Name: pod.Name, UID: pod.UID}, Target: corev1.ObjectReference{Kind: "Node", Name: "node"},
		}, metav1.CreateOptions{})
	case pod.Status.PodIP == "" && pod.Labels[manualStatus] == "":
		pod = pod.DeepCopy()
		podtest.SetRunning(pod, n.nextIP())
		pods.UpdateStatus(ctx, pod, metav1.UpdateOptions{})
	}
}

func (n *nodeAgent) nextIP() string {
	i := n.last.Add(1)
	return fmt.Sprintf("198.51.%d.%d", 102+i/250%100, 1+i%250)
}

// writeLog records every change of replicas that the API server reports.
type writeLog struct {
	mu    sync.Mutex
	byUID map[types.UID]*writes
	api   kubernetes.Interface
}

type writes struct {
	all      []providertest.Write
	replicas int
	version  string
}

func recordWrites(ctx context.Context, api kubernetes.Interface) *writeLog {
	w := &writeLog{byUID: map[types.UID]*writes{}, api: api}
	follow := func(open func(metav1.ListOptions) (watch.Interface, error)) {
		stream, err := open(metav1.ListOptions{})
		if err != nil {
			panic(err)
		}
		go func() {
			for {
				select {
				case <-ctx.Done():
					stream.Stop()
					return
				case event, ok := <-stream.ResultChan():
					if !ok {
						// The API server was stopped.
						time.Sleep(50 * time.Millisecond)
						if again, err := open(metav1.ListOptions{}); err == nil {
							stream = again
						}
						continue
					}
					w.record(event.Object)
				}
			}
		}()
	}
	follow(func(o metav1.ListOptions) (watch.Interface, error) { return api.AppsV1().Deployments("").Watch(ctx, o) })
	follow(func(o metav1.ListOptions) (watch.Interface, error) {
		return api.AppsV1().StatefulSets("").Watch(ctx, o)
	})
	return w
}

func (w *writeLog) record(o any) {
	var meta metav1.ObjectMeta
	var replicas *int32
	switch o := o.(type) {
	case *appsv1.Deployment:
		meta, replicas = o.ObjectMeta, o.Spec.Replicas
	case *appsv1.StatefulSet:
		meta, replicas = o.ObjectMeta, o.Spec.Replicas
	default:
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	object := w.byUID[meta.UID]
	if object == nil {
		object = &writes{replicas: int(*replicas)}
		w.byUID[meta.UID] = object
	}
	if n := int(*replicas); n != object.replicas {
		object.all = append(object.all, providertest.Write{Old: object.replicas, New: n})
		object.replicas = n
	}
	object.version = meta.ResourceVersion
}

// read returns all changes of an object's replicas up to now.
func (w *writeLog) read(t *testing.T, meta metav1.ObjectMeta) []providertest.Write {
	t.Helper()
	var all []providertest.Write
	eventually(t, "the writes of "+meta.Name, func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		object := w.byUID[meta.UID]
		if object == nil || client.IsNewerVersion(meta.ResourceVersion, object.version) {
			return false
		}
		all = append([]providertest.Write(nil), object.all...)
		return true
	})
	return all
}
