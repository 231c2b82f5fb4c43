package e2e

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// serviceRelease is a release that accepts connections to the functions' own Services.
func serviceRelease(t *testing.T) *release {
	t.Helper()
	c := requireNode(t)
	if c.services == nil {
		c.services = c.install(t, "e2e-service", "services.enabled=true").share()
		return c.services
	}
	c.services.saveLogsOnFailure(t)
	return c.services
}

// behindService is a function that scales to zero after a few seconds without requests, and is
// called through its own Service.
func behindService(name string) functionSpec {
	spec := scaleToZero(name, map[string]string{"weir/service": "auto", "weir/zero-after": "2s"})
	spec.Patch = func(d map[string]any) {
		container(d)["readinessProbe"] = map[string]any{"httpGet": map[string]any{"path": "/_/ready", "port": 8080}, "periodSeconds": 2, "failureThreshold": 1}
	}
	return spec
}

// waitForSlice waits until the function's Service has all instances of weir as an endpoint, and
// kube-proxy knows it.
func (f *function) waitForSlice(t *testing.T) {
	t.Helper()
	address := strings.TrimPrefix(f.r.service(t, f.name), "http://")
	eventually(t, "an EndpointSlice of weir", func() error {
		text, err := f.r.c.kubectl("", "-n", f.r.namespace, "get", "endpointslices", "-l",
			"endpointslice.kubernetes.io/managed-by=weir,kubernetes.io/service-name="+f.name, "-o", "jsonpath={.items[*].endpoints[*].addresses[0]}")
		if n := len(strings.Fields(text)); err == nil && n != f.r.count() {
			err = fmt.Errorf("%d endpoints", n)
		}
		if err != nil {
			return err
		}
		conn, err := net.DialTimeout("tcp", address, 5*time.Second)
		if err == nil {
			conn.Close()
		}
		return err
	})
}

// serviceClients call a Service over plain sockets and never repeat a request.
type serviceClients struct {
	address string
	mu      sync.Mutex
	done    int
	errors  []string
	served  map[string][]int // by pod, the numbers of its responses
}

// socketClient is one client. It uses its connection for the next request unless the server has
// closed it or said that it will.
type socketClient struct {
	all        *serviceClients
	persistent bool
	conn       *net.TCPConn
	in         *bufio.Reader
}

// closed reports whether the server has closed the connection.
func (c *socketClient) closed() (closed bool) {
	raw, err := c.conn.SyscallConn()
	if err != nil {
		return true
	}
	err = raw.Read(func(fd uintptr) bool {
		var b [1]byte
		n, _, err := syscall.Recvfrom(int(fd), b[:], syscall.MSG_PEEK|syscall.MSG_DONTWAIT)
		closed = n == 0 && err == nil || err != nil && !errors.Is(err, syscall.EAGAIN)
		return true
	})
	return closed || err != nil
}

func (c *socketClient) disconnect() {
	if c.conn != nil {
		c.conn.Close()
		c.conn = nil
	}
}

func (c *socketClient) call(body string) (err error) {
	if c.conn != nil && c.closed() {
		c.disconnect()
	}
	reused := c.conn != nil
	defer func() {
		if err != nil {
			err = fmt.Errorf("%s %s, reused connection %t: %w", time.Now().Format("15:04:05.000"), body, reused, err)
			c.disconnect()
		}
	}()
	if !reused {
		conn, err := net.DialTimeout("tcp", c.all.address, 10*time.Second)
		if err != nil {
			return err
		}
		c.conn, c.in = conn.(*net.TCPConn), bufio.NewReader(conn)
	}
	c.conn.SetDeadline(time.Now().Add(waitTimeout))
	connection := "keep-alive"
	if !c.persistent {
		connection = "close"
	}
	if _, err := fmt.Fprintf(c.conn, "POST / HTTP/1.1\r\nHost: shop.example.com\r\nConnection: %s\r\nContent-Length: %d\r\n\r\n%s", connection, len(body), body); err != nil {
		return err
	}
	response, err := http.ReadResponse(c.in, nil)
	if err != nil {
		return err
	}
	text, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != http.StatusOK || string(text) != body {
		return fmt.Errorf("%s %.200q: %v", response.Status, text, err)
	}
	if response.Close || !c.persistent {
		c.disconnect()
	}
	n := 0
	fmt.Sscan(response.Header.Get("X-Served"), &n)
	c.all.mu.Lock()
	defer c.all.mu.Unlock()
	pod := response.Header.Get("X-Pod") + " " + response.Header.Get("X-Started")
	c.all.served[pod] = append(c.all.served[pod], n)
	return nil
}

// newServiceClients returns clients with persistent connections and as many with new ones.
func newServiceClients(f *function, t *testing.T, each int) (*serviceClients, []*socketClient) {
	t.Helper()
	all := &serviceClients{address: strings.TrimPrefix(f.r.service(t, f.name), "http://"), served: map[string][]int{}}
	var clients []*socketClient
	for i := range 2 * each {
		clients = append(clients, &socketClient{all: all, persistent: i%2 == 0})
	}
	return all, clients
}

// burst makes every client send n requests.
func (s *serviceClients) burst(clients []*socketClient, name string, n int) {
	var all sync.WaitGroup
	for i, c := range clients {
		all.Go(func() {
			for k := range n {
				time.Sleep(rand.N(20 * time.Millisecond))
				err := c.call(fmt.Sprintf("%s-%d-%d", name, i, k))
				s.mu.Lock()
				s.done++
				if err != nil {
					s.errors = append(s.errors, err.Error())
				}
				s.mu.Unlock()
			}
		})
	}
	all.Wait()
}

// check fails the test if a request failed, or a handler was called more often than it has sent
// responses.
func (s *serviceClients) check(t *testing.T) {
	t.Helper()
	for i, err := range s.errors {
		if i == 10 {
			break
		}
		t.Error(err)
	}
	if len(s.errors) > 0 {
		t.Errorf("%d of %d requests failed", len(s.errors), s.done)
	}
	for pod, numbers := range s.served {
		slices.Sort(numbers)
		if last := numbers[len(numbers)-1]; last != len(numbers) {
			t.Errorf("pod %s handled %d requests, and %d clients got the response", pod, last, len(numbers))
		}
	}
}

// waitForZero waits until the function has zero replicas. Its last pod may still be stopping.
func (f *function) waitForZero(t *testing.T) {
	t.Helper()
	eventually(t, "zero replicas", func() error {
		n, err := f.replicas()
		if err == nil && n != 0 {
			err = fmt.Errorf("%d replicas", n)
		}
		return err
	})
}

// Clients call a function through its own Service while it scales to zero and back. No request
// fails, and every one runs once.
func TestServiceFromZero(t *testing.T) {
	r := serviceRelease(t)
	f := r.deploy(t, behindService("shop"))
	f.waitForSlice(t)
	const clients, cycles = 50, 8
	all, sockets := newServiceClients(f, t, clients)
	mark := r.c.auditPosition(t)
	// A pod that is still stopping may serve a whole burst, so that the function stays at zero.
	toZero := 0
	for i := 0; toZero < cycles && i < 3*cycles; i++ {
		all.burst(sockets, fmt.Sprint("cycle ", i), 5)
		f.waitForZero(t)
		time.Sleep(rand.N(8 * time.Second)) // the next burst begins before, while or after the pod stops
		toZero = 0
		for _, w := range f.replicaWrites(t, mark, 0) {
			if w.byWeir() && w.Done && w.New == 0 {
				toZero++
			}
		}
	}
	if toZero < cycles {
		t.Errorf("scaled to zero %d times, want %d", toZero, cycles)
	}
	measured.add(fmt.Sprintf("%d clients with persistent and %d with new connections through the function's own Service", clients, clients),
		fmt.Sprintf("%d requests, %d failed; scaled to zero %d times", all.done, len(all.errors), toZero), "0 failed")
	all.check(t)
}

// No request through the function's own Service fails while weir is updated, kube-proxy restarts, or
// the function is updated at zero.
func TestServiceFromZeroDuringChanges(t *testing.T) {
	r := serviceRelease(t)
	f := r.deploy(t, behindService("changes"))
	f.waitForSlice(t)
	all, sockets := newServiceClients(f, t, 50)
	const proxyRestarts = "kube-proxy restarts"
	for _, c := range []struct {
		what   string
		change func()
	}{
		{"weir is updated", func() {
			r.c.k(t, "-n", r.namespace, "rollout", "restart", "deployment/weir")
			r.c.k(t, "-n", r.namespace, "rollout", "status", "deployment/weir", "--timeout", waitTimeout.String())
			r.instances(t, 2)
		}},
		{proxyRestarts, func() { r.c.fault(t, "proxy-restart") }},
		{"the function is updated", func() {
			r.c.k(t, "-n", r.namespace, "set", "env", "deployment/"+f.name, fmt.Sprintf("UPDATE=%d", time.Now().UnixNano()))
		}},
	} {
		before, failed, mark, changed := all.done, len(all.errors), r.c.auditPosition(t), make(chan struct{})
		f.waitForZero(t)
		if c.what == proxyRestarts { // it must have seen the scaling: see "Data planes" in docs/reference/kubernetes.md
			eventually(t, "no pod", func() error {
				pods, err := f.pods()
				if len(pods) > 0 {
					err = fmt.Errorf("%d pods", len(pods))
				}
				return err
			})
		}
		go func() {
			defer close(changed)
			c.change()
		}()
		for i, ended := 0, false; i < shortOrLong(3, 9) || !ended; i++ { // goes on after the change
			all.burst(sockets, fmt.Sprint(c.what, " ", i), 3)
			if f.waitForZero(t); ended {
				continue
			}
			select {
			case <-changed:
				i, ended = 1, true
			default:
			}
		}
		measured.add("calls of a function's own Service from zero while "+c.what, fmt.Sprintf("%d requests, %d failed; %d changes of replicas",
			all.done-before, len(all.errors)-failed, len(f.replicaWrites(t, mark, 0))), "0 failed")
	}
	all.check(t)
}

// While the only pod is full, it is not ready, and requests to the Service wait in weir.
func TestServiceOfFullPod(t *testing.T) {
	r := serviceRelease(t)
	const slots = 4
	spec := behindService("full")
	spec.Annotations["weir/max"], spec.Annotations["weir/zero"], spec.Replicas = "1", "false", 1
	spec.Env = map[string]string{"max_inflight": fmt.Sprint(slots)}
	spec.Memory = "1Gi" // a new fwatchdog assumes 64 MiB for each request
	f := r.deploy(t, spec)
	f.waitForSlice(t)
	f.waitForReplicas(t, 1)
	pods, err := f.pods()
	if err != nil || len(pods) != 1 {
		t.Fatalf("%d pods: %v", len(pods), err)
	}
	all, sockets := newServiceClients(f, t, 50)
	// The response of /_/ready shows who gets the connections of the Service.
	waitForResponse := func(want string) {
		eventually(t, "the Service responds with "+want, func() error {
			_, text, err := tryDo(http.MethodGet, "http://"+all.address+"/_/ready", nil)
			if err == nil && !strings.HasPrefix(text, want) {
				err = errors.New(text)
			}
			return err
		})
	}
	waitForResponse("ready")
	release := occupy(t, "http://"+pods[0].Status.PodIP+":8080", slots)
	waitForResponse("all pods of " + f.name)

	var clients sync.WaitGroup
	clients.Go(func() { all.burst(sockets, "full", 1) })
	instances := r.instances(t, 2)
	eventually(t, "all requests wait in weir", func() error {
		waiting := 0.0
		for _, w := range instances {
			waiting += w.metric(t, "gateway_function_invocation_inflight", f.name+"."+r.namespace)
		}
		if int(waiting) != len(sockets) {
			return fmt.Errorf("%v wait", waiting)
		}
		return nil
	})
	release()
	clients.Wait()
	measured.add("50 clients with persistent and 50 with new connections through the Service of a full pod",
		fmt.Sprintf("%d requests, %d failed", all.done, len(all.errors)), "0 failed")
	for pod := range all.served {
		for n := range slots { // the requests that kept the pod full
			all.served[pod] = append(all.served[pod], n+1)
		}
	}
	all.check(t)
}

// After an instance of weir was killed, its address remains an endpoint until the leader knows it. The
// other instance accepts the other connections.
func TestServiceAfterKillOfWeir(t *testing.T) {
	r := serviceRelease(t)
	spec := behindService("gap")
	spec.Annotations["weir/stopped"] = "true" // connections do not start it
	f := r.deploy(t, spec)
	f.waitForSlice(t)
	address := strings.TrimPrefix(r.service(t, f.name), "http://")
	leader, follower := r.leaderAndFollower(t)
	for _, victim := range []struct {
		what string
		instance
	}{{"the follower", follower}, {"the leader", leader}} {
		stop, done := make(chan struct{}), make(chan struct{})
		var last time.Time
		refused, accepted := 0, 0
		go func() {
			defer close(done)
			for {
				select {
				case <-stop:
					return
				case <-time.After(5 * time.Millisecond):
				}
				conn, err := net.DialTimeout("tcp", address, 5*time.Second)
				if err != nil {
					refused, last = refused+1, time.Now()
					continue
				}
				accepted++
				conn.Close()
			}
		}()
		k := r.c.podKill(t, r.namespace, victim.name)
		eventually(t, "it runs again", func() error {
			pods, err := r.c.pods(r.namespace, "app.kubernetes.io/name=weir")
			for _, p := range pods {
				if p.Metadata.Name == victim.name && p.ready() && p.Status.ContainerStatuses[0].State.Running != nil &&
					p.Status.ContainerStatuses[0].State.Running.StartedAt.After(k.from.Add(-time.Second)) {
					return nil
				}
			}
			return cmp.Or(err, errors.New("not yet"))
		})
		f.waitForSlice(t)
		close(stop)
		<-done
		gap := max(0, last.Sub(k.from))
		measured.add("connections to a Service at zero after kill -9 of "+victim.what,
			fmt.Sprintf("%d refused within %s, %d accepted", refused, ms(gap), accepted), "≤ 3 s")
		expectWithin(t, "refused connections after the kill of "+victim.what, gap, 3*time.Second)
		if accepted == 0 {
			t.Errorf("%s was killed: all %d connections were refused", victim.what, refused)
		}
	}
}

// helm uninstall also deletes the EndpointSlices, although the Service stays.
func TestUninstallWithServices(t *testing.T) {
	c := requireNode(t)
	r := c.install(t, "e2e-service-uninstall", "services.enabled=true", "services.all=true")
	spec := behindService("f")
	delete(spec.Annotations, "weir/service") // services.all is the default for all functions
	f := r.deploy(t, spec)
	f.waitForSlice(t)
	c.helm(t, "uninstall", "weir", "-n", r.namespace, "--timeout", waitTimeout.String())
	eventually(t, "no EndpointSlice of weir", func() error {
		slices, err := c.kubectl("", "-n", r.namespace, "get", "endpointslices", "-l", "endpointslice.kubernetes.io/managed-by=weir", "-o", "name")
		if err != nil {
			return err
		}
		names, err := c.kubectl("", "-n", r.namespace, "get", "jobs,roles,rolebindings,serviceaccounts", "-o", "name")
		if err == nil && (slices != "" || strings.Contains(names, "uninstall")) {
			err = fmt.Errorf("%q, %q", slices, names)
		}
		return err
	})
}

// While pods are running, a Service with an EndpointSlice of weir is as fast as one without.
func TestServiceThroughput(t *testing.T) {
	if shortOrLong(true, false) {
		t.Skip("compares rates, which needs a quiet machine: run make e2e-long")
	}
	// The median of the rounds varies by a few percent.
	const minRatio = 0.85
	r := serviceRelease(t)
	const rounds, each = 20, 500 * time.Millisecond
	var rates, latencies [2][]float64
	var urls []string
	for i, setting := range []string{"auto", "none"} {
		spec := scaleToZero(fmt.Sprintf("speed-%d", i), map[string]string{"weir/service": setting, "weir/max": "1"})
		spec.Replicas = 1
		f := r.deploy(t, spec)
		if setting == "auto" {
			f.waitForSlice(t)
		}
		f.waitForReplicas(t, 1)
		urls = append(urls, r.service(t, f.name))
		eventually(t, "a direct response", func() error { return expectHello(urls[i] + "/") })
	}
	for round := range rounds {
		for n := range urls {
			i := (round + n) % 2
			url := urls[i]
			l := startLoad(t, load{URLs: []string{url}, Clients: 8, Next: func(int64) request { return request{Path: "/"} }})
			time.Sleep(each)
			res := l.stop()
			res.expectNoFailures(t, url)
			rates[i] = append(rates[i], float64(res.Done)/res.End.Sub(res.Begin).Seconds())
			latencies[i] = append(latencies[i], quantile(res.Took, .5).Seconds())
		}
	}
	ratio := func(values [2][]float64) float64 {
		var all []float64
		for i := range values[0] {
			all = append(all, values[0][i]/values[1][i])
		}
		slices.Sort(all)
		return all[len(all)/2]
	}
	measured.add("a running function through its own Service, compared with a Service without weir",
		fmt.Sprintf("requests/s × %.2f, median latency × %.2f", ratio(rates), ratio(latencies)), fmt.Sprintf("requests/s ≥ × %.2f", minRatio))
	if got := ratio(rates); got < minRatio {
		t.Errorf("%.2f times the requests per second of a Service without weir, want at least %.2f", got, minRatio)
	}
}

// While weir is updated, every Service at zero always has an endpoint that accepts connections.
func TestManyServicesDuringUpdateOfWeir(t *testing.T) {
	r := serviceRelease(t)
	n := shortOrLong(200, 1000)
	var items []map[string]any
	for i := range n {
		spec := scaleToZero(fmt.Sprintf("many-%d", i), map[string]string{"weir/service": "auto", "weir/stopped": "true"})
		spec.Labels = map[string]string{"e2e": "many"}
		items = append(items, spec.manifest(r.c), map[string]any{"apiVersion": "v1", "kind": "Service", "metadata": map[string]any{"name": spec.Name, "labels": spec.Labels},
			"spec": map[string]any{"selector": map[string]any{"app": spec.Name}, "ports": []map[string]any{{"port": 80, "targetPort": 8080}}}})
	}
	list, err := json.Marshal(map[string]any{"apiVersion": "v1", "kind": "List", "items": items})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := r.c.kubectl(string(list), "-n", r.namespace, "create", "-f", "-"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		for _, kind := range []string{"/apis/apps/v1/namespaces/%s/deployments", "/api/v1/namespaces/%s/services"} {
			if _, err := r.c.kubectl("", "delete", "--raw", fmt.Sprintf(kind, r.namespace)+"?labelSelector=e2e%3Dmany"); err != nil {
				t.Error(err)
			}
		}
	})
	var services struct {
		Items []struct {
			Metadata struct{ Name string }
			Spec     struct{ ClusterIP string }
		}
	}
	if err := r.c.get("/api/v1/namespaces/"+r.namespace+"/services", &services); err != nil {
		t.Fatal(err)
	}
	var addresses []string
	for _, s := range services.Items {
		if strings.HasPrefix(s.Metadata.Name, "many-") {
			addresses = append(addresses, s.Spec.ClusterIP+":80")
		}
	}
	connect := func(address string) error {
		conn, err := net.DialTimeout("tcp", address, 10*time.Second)
		if err == nil {
			conn.Close()
		}
		return err
	}
	for _, address := range addresses {
		eventually(t, address+" accepts connections", func() error { return connect(address) })
	}

	mark, stop := r.c.auditPosition(t), make(chan struct{})
	var clients sync.WaitGroup
	var mu sync.Mutex
	accepted, refused := 0, []string(nil)
	for range 4 {
		clients.Go(func() {
			for {
				select {
				case <-stop:
					return
				case <-time.After(20 * time.Millisecond): // the node tracks each connection for two minutes
				}
				err := connect(addresses[rand.IntN(len(addresses))])
				mu.Lock()
				if accepted++; err != nil {
					refused = append(refused, time.Now().Format("15:04:05.000 ")+err.Error())
				}
				mu.Unlock()
			}
		})
	}
	begin := time.Now()
	r.c.k(t, "-n", r.namespace, "rollout", "restart", "deployment/weir")
	r.c.k(t, "-n", r.namespace, "rollout", "status", "deployment/weir", "--timeout", (2 * waitTimeout).String())
	r.instances(t, 2)
	took := time.Since(begin)
	close(stop)
	clients.Wait()
	writes, most := 0, 0
	perSecond := map[int64]int{}
	for _, c := range r.c.audit(t, mark) {
		if c.byWeir() && c.ObjectRef.Resource == "endpointslices" && !c.reads() {
			writes++
			perSecond[c.RequestReceivedTimestamp.Unix()]++
			most = max(most, perSecond[c.RequestReceivedTimestamp.Unix()])
		}
	}
	measured.add(fmt.Sprintf("update of both instances of weir with %d Services at zero", n),
		fmt.Sprintf("%s; %d connections, %d failed; %d writes, at most %d in a second", ms(took), accepted, len(refused), writes, most), "0 failed, ≤ 400 in a second")
	for i, err := range refused {
		if i == 10 {
			break
		}
		t.Error(err)
	}
	if most > 400 { // a burst of 200 and 200 in the second that follows
		t.Errorf("%d writes in a second", most)
	}
}
