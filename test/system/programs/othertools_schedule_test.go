package programs_test

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/weir-run/weir/test/support/programtest"
)

// loseFirst202 returns the address of a proxy for weir that breaks the connection instead of passing on the
// first 202. The channel gets the header of each 202.
func loseFirst202(t *testing.T, w *programtest.Weir) (string, <-chan http.Header) {
	accepted := make(chan http.Header, 100)
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: w.Addr})
	proxy.ModifyResponse = func(r *http.Response) error {
		if r.StatusCode == http.StatusAccepted {
			accepted <- r.Header
			if len(accepted) == 1 {
				panic(http.ErrAbortHandler)
			}
		}
		return nil
	}
	server := httptest.NewServer(proxy)
	t.Cleanup(server.Close)
	return server.Listener.Addr().String(), accepted
}

// expectOneCall waits for the effects of the scheduled command, after loseFirst202.
func expectOneCall(t *testing.T, w *programtest.Weir, accepted <-chan http.Header) {
	t.Helper()
	w.Until("curl tries again", func() bool { return len(accepted) >= 2 })
	if first, second := <-accepted, <-accepted; first.Get("Location") != second.Get("Location") {
		t.Errorf("two calls were stored: %v and %v", first, second)
	}
	w.WaitLog("called with nightly")
}

func TestScheduleRecipeWithCron(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("cron needs root")
	}
	t.Parallel()
	w := standIns(t).Launch().Ready()
	address, accepted := loseFirst202(t, w)
	w.Write("crontabs/root", toolsFile(t, "crontab", "127.0.0.1:8080", address, "0 2 * * *", "* * * * *"))
	startTool(t, w, "busybox crond -f -l 0 -L /dev/stderr -c $PWD/crontabs").WaitLog("crond")
	time.Sleep(time.Until(time.Now().Truncate(time.Minute).Add(time.Minute))) // cron has no finer clock
	expectOneCall(t, w, accepted)
}

// startControlPlane starts an API server that enforces Pod Security, and the controller that makes the pods of
// Jobs. It returns the commands that point kubectl at it.
func startControlPlane(t *testing.T, w *programtest.Weir) (prelude string) {
	t.Helper()
	etcd, peer, address := programtest.FreeAddr(t), programtest.FreeAddr(t), programtest.FreeAddr(t)
	_, port, _ := net.SplitHostPort(address)
	w.Write("tokens.csv", "test,admin,admin,system:masters\n")
	w.Write("kubeconfig", fmt.Sprintf(`{apiVersion: v1, kind: Config, current-context: c, contexts: [{name: c, context: {cluster: c, user: c}}],
  users: [{name: c, user: {token: test}}], clusters: [{name: c, cluster: {server: "https://%s", insecure-skip-tls-verify: true}}]}`, address))
	prelude = fmt.Sprintf("cd %s; export HOME=$PWD KUBECONFIG=kubeconfig PATH=%s:$PATH\n", w.Dir, programtest.File("bin/kubernetes/bin"))
	shell(t, prelude+"openssl genrsa -out accounts.key 2048")
	startTool(t, w, fmt.Sprintf("etcd --unsafe-no-fsync --listen-client-urls http://%[1]s --advertise-client-urls http://%[1]s --listen-peer-urls http://%s", etcd, peer))
	startTool(t, w, prelude+"kube-apiserver --etcd-servers http://"+etcd+" --bind-address 127.0.0.1 --secure-port "+port+
		" --cert-dir certs --token-auth-file tokens.csv --endpoint-reconciler-type none --disable-admission-plugins ServiceAccount"+
		" --service-account-issuer https://weir.test --service-account-key-file accounts.key --service-account-signing-key-file accounts.key")
	programtest.WaitFor(t, "the API server is ready", func() error {
		return exec.Command("sh", "-c", prelude+"kubectl label namespace default pod-security.kubernetes.io/enforce=restricted").Run()
	})
	startTool(t, w, prelude+"kube-controller-manager --kubeconfig kubeconfig --leader-elect=false --secure-port 0 --controllers job-controller")
	return prelude
}

// No kubelet runs here. The test runs the command of each pod itself.
func TestScheduleRecipeWithCronJobs(t *testing.T) {
	t.Parallel()
	w := standIns(t).Launch().Ready()
	address, accepted := loseFirst202(t, w)
	w.Write("cronjobs.yaml", toolsFile(t, "cronjobs.yaml", "weir:8080", address))
	prelude := startControlPlane(t, w)
	shell(t, prelude+pageBlock(t, toolsGuide, "kubectl apply"))
	var pods corev1.PodList
	w.Until("the Job has a pod", func() bool {
		return json.Unmarshal([]byte(shell(t, prelude+"kubectl get pods -o json")), &pods) == nil && len(pods.Items) == 1
	})
	for _, pod := range pods.Items {
		c := pod.Spec.Containers[0]
		for _, variable := range c.Env {
			label := strings.TrimSuffix(strings.TrimPrefix(variable.ValueFrom.FieldRef.FieldPath, "metadata.labels['"), "']")
			for i := range c.Command {
				c.Command[i] = strings.ReplaceAll(c.Command[i], "$("+variable.Name+")", pod.Labels[label])
			}
		}
		if out, err := exec.Command(c.Command[0], c.Command[1:]...).CombinedOutput(); err != nil {
			t.Fatalf("%q: %v: %s", c.Command, err, out)
		}
	}
	expectOneCall(t, w, accepted)
}
