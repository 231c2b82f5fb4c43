package e2e

import (
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
)

func newKey() (key, hash string) {
	key = "weir_" + rand.Text()
	return key, fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(key)))
}

// A keyedCall is a POST request. Only its url is required.
type keyedCall struct{ url, host, key, callback string }

func (c keyedCall) send(t *testing.T, want int) error {
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, c.url, strings.NewReader("hello"))
	if err != nil {
		return err
	}
	req.Host = c.host
	if c.key != "" {
		req.Header.Set("Authorization", "Bearer "+c.key)
	}
	if c.callback != "" {
		req.Header.Set("X-Callback-Url", c.callback)
	}
	resp, err := (&http.Client{Timeout: waitTimeout}).Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if resp.StatusCode != want {
		return fmt.Errorf("%+v: got %s %q, want %d", c, resp.Status, body, want)
	}
	return err
}

func (c keyedCall) expect(t *testing.T, want int) {
	t.Helper()
	if err := c.send(t, want); err != nil {
		t.Fatal(err)
	}
}

func (c keyedCall) waitFor(t *testing.T, want int) {
	t.Helper()
	eventually(t, fmt.Sprint("status ", want), func() error { return c.send(t, want) })
}

const stackWithKeys = `functions:
  shop: {image: %[1]s}
  model: {image: %[1]s, annotations: {weir/zero: true, weir/zero-after: 1h, weir/keys: '%[2]s'}}
`

// Traefik publishes weir's paths, and a host for the function with keys. Each step continues from the one before.
func TestKeysBehindTraefik(t *testing.T) {
	c := requireNode(t)
	path, err := program("traefik/bin/traefik")
	if err != nil {
		t.Skip("needs Traefik from conda-forge: run make e2e-deps")
	}
	const public = "functions.test"
	r := c.installWithEmbeddedStore(t, "keys", "services.enabled=true", "hosts={"+public+"}")
	c.k(t, "label", "namespace", r.namespace, "pod-security.kubernetes.io/enforce-")
	traefik, host := startTraefik(t, path, r), "model."+r.namespace
	c.k(t, "-n", r.namespace, "create", "ingress", "weir", "--rule="+public+"/*=weir:8080", "--rule="+host+"/*=weir:8080")

	model := &function{r: r, name: "model", label: "faas_function"}
	apply := func(hashes string) {
		c.apply(t, r.namespace, r.generate(t, fmt.Sprintf(stackWithKeys, c.images+"echo:"+imageTag, hashes)))
	}
	annotate := func(setting string) {
		c.k(t, "-n", r.namespace, "annotate", "--overwrite", "deployment", "model", setting)
	}
	waitForEvent := func(reason string) {
		eventually(t, "the Event "+reason, func() error {
			if all := model.events(t); !slices.ContainsFunc(all, func(e event) bool { return e.Reason == reason }) {
				return fmt.Errorf("%+v", all)
			}
			return nil
		})
	}
	byPath := func(path, key string) keyedCall { return keyedCall{url: traefik + path, host: public, key: key} }
	byHost := func(key string) keyedCall { return keyedCall{url: traefik, host: host, key: key} }
	byCallback := func(key string) keyedCall {
		return keyedCall{url: traefik + "/async-function/shop", host: public, key: key, callback: "http://" + public + model.path()}
	}
	key, hash := newKey()
	next, nextHash := newKey()
	apply(hash)
	byHost("").waitFor(t, http.StatusUnauthorized)
	model.scale(t, 0)
	model.waitForAtMostPods(t, 0)

	t.Log("nothing wakes it without its key")
	mark := c.auditPosition(t)
	for _, wrong := range []string{"", next, hash} {
		for _, route := range []string{"/function/", "/async-function/", "/wake-function/"} {
			byPath(route+"model", wrong).expect(t, http.StatusUnauthorized)
		}
		byHost(wrong).expect(t, http.StatusUnauthorized)
		byCallback(wrong).expect(t, http.StatusForbidden)
		byPath("/wake-functions", wrong).expect(t, http.StatusNoContent)
	}
	// A later start of another function shows that weir has had the time to wake this one.
	byPath(r.deploy(t, scaleToZero("later", nil)).path(), "").expect(t, http.StatusOK)
	if writes := model.replicaWrites(t, mark, 0); slices.ContainsFunc(writes, func(w write) bool { return w.New > 0 }) {
		t.Fatalf("woken without a key: %+v", writes)
	}

	t.Log("the key works for a callback, by path and by host")
	byCallback(key).expect(t, http.StatusAccepted)
	eventually(t, "the callback wakes the function", func() error {
		if pods := model.readyPodNames(t); len(pods) != 1 {
			return fmt.Errorf("ready pods: %v", pods)
		}
		return nil
	})
	byPath(model.path(), key).expect(t, http.StatusOK)
	byHost(key).expect(t, http.StatusOK)

	t.Log("a pod reaches weir at its WEIR_GATEWAY_URL, and needs a key too")
	ip := c.k(t, "-n", r.namespace, "get", "service", "weir", "-o", "jsonpath={.spec.clusterIP}")
	c.k(t, "-n", r.namespace, "patch", "deployment", "shop", "-p", // the node has no DNS
		`{"spec": {"template": {"spec": {"hostAliases": [{"ip": "`+ip+`", "hostnames": ["weir"]}]}}}}`)
	gateway := c.k(t, "-n", r.namespace, "get", "deployment", "shop", "-o", `jsonpath={.spec..env[?(@.name=="WEIR_GATEWAY_URL")].value}`)
	byPath("/function/shop?report="+gateway+"/function/later", "").waitFor(t, http.StatusOK)
	byPath("/function/shop?report="+gateway+model.path(), "").waitFor(t, http.StatusUnauthorized)

	t.Log("a visitor's callback reaches no function")
	keyedCall{url: traefik + "/async-function/shop", host: public, callback: "http://" + public + "/function/later"}.expect(t, http.StatusForbidden)

	t.Log("a rotation replaces no pod")
	podsAndTemplate := func() string {
		return fmt.Sprint(model.readyPodNames(t), c.k(t, "-n", r.namespace, "get", "deployment", "model", "-o", "jsonpath={.spec.template}"))
	}
	before := podsAndTemplate()
	apply(hash + "," + nextHash)
	byHost(next).waitFor(t, http.StatusOK)
	byHost(key).expect(t, http.StatusOK)
	annotate("weir/keys=" + nextHash)
	byHost(key).waitFor(t, http.StatusUnauthorized)
	byHost(next).expect(t, http.StatusOK)
	if after := podsAndTemplate(); after != before {
		t.Errorf("before the rotation: %s\nafter it: %s", before, after)
	}

	t.Log("Events warn, and hide a pasted key")
	annotate("weir/service=auto")
	waitForEvent("KeysBypassed")
	annotate("weir/keys=" + next) // weir generate would refuse it
	waitForEvent("BadSetting")
	byHost(next).waitFor(t, http.StatusUnauthorized)
	described, err := r.weirCommand(t.Context(), r.instances(t, 1)[0].url, "status", "model", "-o", "json").CombinedOutput()
	if err != nil {
		t.Fatalf("weir status: %v: %s", err, described)
	}
	for _, text := range append(r.logs(t), string(described), c.k(t, "-n", r.namespace, "get", "events", "-o", "json")) {
		if strings.Contains(text, key) || strings.Contains(text, next) {
			t.Errorf("a key is in: %s", text)
		}
	}
}
