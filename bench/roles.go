package main

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// roles are other programs that bench contains: handlers, clients, and the programs that
// fwatchdog and weir are compared with. `bench role NAME ADDR ARG...` runs one of them.
var roles = map[string]func(addr string, args []string) error{
	// Handlers.
	"fixed":        func(addr string, _ []string) error { return fixedResponse(addr) },
	"handler":      handler,
	"delayed":      delayedHandler,
	"slow-starter": slowStarter,
	"async":        asyncHandler,
	"slots":        slotsHandler,
	"auto":         autoHandler,
	"allocator":    allocator,
	"garbage":      garbageHandler,
	"harmless":     harmlessHandler,
	"stand-in":     standIn,
	// Programs for comparison.
	"reverseproxy": reverseProxy,
	"lookup":       lookupProxy,
	"provider":     provider,
	"rejecting":    rejectingServer,
	"greeting":     greetingServer,
	"forking":      processPerRequest,
	// Clients.
	"burst": burstClients,
	// A case in its own network namespace. ADDR is its name.
	"namespace": namespaceRole,
}

// fixedResponse is the handler behind the proxies. It is as fast as possible: a single
// thread with epoll, which sends the same response to everything that ends with an empty
// line.
func fixedResponse(addr string) error {
	fixed := []byte("HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: 6\r\n\r\nhello\n")
	listener, err := listenFD(addr)
	if err != nil {
		return err
	}
	epoll, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return err
	}
	watch := func(fd int) error {
		return unix.EpollCtl(epoll, unix.EPOLL_CTL_ADD, fd, &unix.EpollEvent{Events: unix.EPOLLIN, Fd: int32(fd)})
	}
	if err := watch(listener); err != nil {
		return err
	}
	events, buf := make([]unix.EpollEvent, 256), make([]byte, maxResponse)
	for {
		n, err := unix.EpollWait(epoll, events, -1)
		if err != nil && err != unix.EINTR {
			return err
		}
		for _, event := range events[:max(n, 0)] {
			fd := int(event.Fd)
			if fd == listener {
				fd, _, err = unix.Accept4(listener, unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC)
				if err == nil {
					_ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_NODELAY, 1)
					err = watch(fd)
				}
				if err != nil {
					return err
				}
				continue
			}
			n, err := unix.Read(fd, buf)
			if err == unix.EAGAIN || err == unix.EINTR {
				continue
			}
			if n <= 0 {
				unix.Close(fd)
				continue
			}
			// If a request arrives in several parts, only the last one ends like this.
			if bytes.HasSuffix(buf[:n], headEnd) {
				_, _ = unix.Write(fd, fixed)
			}
		}
	}
}

func listenFD(addr string) (int, error) {
	to, err := sockaddr(addr)
	if err != nil {
		return 0, err
	}
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return 0, err
	}
	if err := unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1); err != nil {
		return 0, err
	}
	if err := unix.Bind(fd, to); err != nil {
		return 0, err
	}
	return fd, unix.Listen(fd, 1024)
}

// handler serves these paths:
//   - /work takes args[1]. At most args[0] requests run at the same time; others wait.
//   - /hold ends when the client disconnects.
//   - /sink reads the request body.
//   - /bytes?n=N responds with N bytes.
func handler(addr string, args []string) error {
	slots, err := strconv.Atoi(args[0])
	if err != nil {
		return err
	}
	work, err := time.ParseDuration(args[1])
	if err != nil {
		return err
	}
	free := make(chan struct{}, slots)
	mux := http.NewServeMux()
	mux.HandleFunc("/", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("/work", func(w http.ResponseWriter, _ *http.Request) {
		free <- struct{}{}
		time.Sleep(work)
		<-free
		_, _ = io.WriteString(w, "done\n")
	})
	mux.HandleFunc("/hold", func(w http.ResponseWriter, r *http.Request) {
		_ = http.NewResponseController(w).Flush()
		<-r.Context().Done()
	})
	mux.HandleFunc("/sink", func(w http.ResponseWriter, r *http.Request) {
		n, _ := io.Copy(io.Discard, r.Body)
		fmt.Fprintf(w, "%d\n", n)
	})
	mux.HandleFunc("/bytes", func(w http.ResponseWriter, r *http.Request) {
		n, err := strconv.ParseInt(r.FormValue("n"), 10, 64)
		if err != nil {
			w.WriteHeader(http.StatusBadRequest)
			return
		}
		w.Header().Set("Content-Length", strconv.FormatInt(n, 10))
		_, _ = io.CopyN(w, zeros{}, n)
	})
	return http.ListenAndServe(addr, mux)
}

// zeros is an endless body of zero bytes.
type zeros struct{}

func (zeros) Read(p []byte) (int, error) {
	clear(p)
	return len(p), nil
}

// waitForFile waits until a file exists.
func waitForFile(path string) {
	for {
		if _, err := os.Stat(path); err == nil {
			return
		}
		time.Sleep(5 * time.Millisecond)
	}
}

// delayedHandler responds with the request body. It starts to listen when the file args[0]
// exists.
func delayedHandler(addr string, args []string) error {
	waitForFile(args[0])
	return http.ListenAndServe(addr, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(w, r.Body)
	}))
}

// asyncHandler starts to listen when the file args[0] exists. Each request takes args[1].
// The start and end time of each request are appended to a file in the directory args[2].
func asyncHandler(addr string, args []string) error {
	work, err := time.ParseDuration(args[1])
	if err != nil {
		return err
	}
	waitForFile(args[0])
	journal, err := os.OpenFile(filepath.Join(args[2], fmt.Sprintf("%d%s", os.Getpid(), journalSuffix)), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	return http.ListenAndServe(addr, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPost {
			return // a readiness check
		}
		began := time.Now()
		time.Sleep(work)
		entry := binary.LittleEndian.AppendUint64(nil, uint64(began.UnixNano()))
		entry = binary.LittleEndian.AppendUint64(entry, uint64(time.Now().UnixNano()))
		if _, err := journal.Write(entry); err != nil {
			panic(err)
		}
		_, _ = w.Write([]byte("done\n"))
	}))
}

// slotsHandler is the handler for -sweep. Like most handlers, it accepts any number of
// requests. It processes args[0] of them at the same time, each for args[1]. The others wait
// inside the handler, in order of arrival, and are processed even if the client has
// disconnected. Each request uses args[2] bytes of memory from its arrival to its end.
func slotsHandler(addr string, args []string) error {
	n, err := strconv.Atoi(args[0])
	if err != nil {
		return err
	}
	work, err := time.ParseDuration(args[1])
	if err != nil {
		return err
	}
	memory, err := strconv.Atoi(args[2])
	if err != nil {
		return err
	}
	memory = (memory + os.Getpagesize() - 1) &^ (os.Getpagesize() - 1)
	free := make(chan struct{}, n)
	return http.ListenAndServe(addr, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/stream" { // the same work, but the header comes at once
			_ = http.NewResponseController(w).Flush()
		} else if r.URL.Path != "/work" {
			return
		}
		// Not on the Go heap, which would not return the memory to the kernel immediately.
		used, err := unix.Mmap(-1, 0, memory, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON|unix.MAP_POPULATE)
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		defer func() { _ = unix.Munmap(used) }()
		free <- struct{}{}
		time.Sleep(work)
		<-free
		_, _ = w.Write([]byte("done\n"))
	}))
}

// Kinds of autoHandler.
const (
	autoSlots   = "slots"   // runs autoSlotCount requests at the same time, each for autoSlotWork; others wait
	autoGradual = "gradual" // up to autoGradualKnee requests take autoGradualWork; for every autoGradualWidth more, they take twice as long
	autoMix     = "mix"     // one request in autoMixOneIn takes autoMixLong, and the others take autoMixShort

	autoSlotCount    = 8
	autoSlotWork     = 10 * time.Millisecond
	autoGradualKnee  = 16
	autoGradualWidth = 8
	autoGradualWork  = 20 * time.Millisecond
	autoMixOneIn     = 10
	autoMixShort     = 5 * time.Millisecond
	autoMixLong      = 2 * time.Second
	// After GET /slow, requests of the kind "slots" take autoSlowdown times as long, until
	// GET /fast.
	autoSlowdown = 10
)

// autoHandler is a handler for the auto case. args[0] is its kind.
func autoHandler(addr string, args []string) error {
	var (
		free    = make(chan struct{}, autoSlotCount)
		running atomic.Int64
		factor  atomic.Int64
	)
	factor.Store(1)
	kinds := map[string]func(){
		autoSlots: func() {
			free <- struct{}{}
			time.Sleep(autoSlotWork * time.Duration(factor.Load()))
			<-free
		},
		autoGradual: func() {
			over := max(0, float64(running.Add(1)-autoGradualKnee)/autoGradualWidth)
			time.Sleep(time.Duration(float64(autoGradualWork) * math.Exp2(over)))
			running.Add(-1)
		},
		autoMix: func() {
			if rand.IntN(autoMixOneIn) == 0 {
				time.Sleep(autoMixLong)
			} else {
				time.Sleep(autoMixShort)
			}
		},
	}
	work, ok := kinds[args[0]]
	if !ok {
		return fmt.Errorf("unknown kind of handler %q", args[0])
	}
	mux := http.NewServeMux()
	mux.HandleFunc("/", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("/slow", func(http.ResponseWriter, *http.Request) { factor.Store(autoSlowdown) })
	mux.HandleFunc("/fast", func(http.ResponseWriter, *http.Request) { factor.Store(1) })
	mux.HandleFunc("/work", func(w http.ResponseWriter, _ *http.Request) {
		work()
		_, _ = io.WriteString(w, "done\n")
	})
	return http.ListenAndServe(addr, mux)
}

// allocator allocates memory: POST /?bytes=N returns when N more bytes are in use.
func allocator(addr string, _ []string) error {
	return http.ListenAndServe(addr, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		n, _ := strconv.Atoi(r.FormValue("bytes"))
		if n == 0 {
			return
		}
		_, err := unix.Mmap(-1, 0, n, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE|unix.MAP_POPULATE)
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
	}))
}

// reverseProxy is httputil.ReverseProxy in front of args[0], with a transport that
// keeps more connections than the default one.
func reverseProxy(addr string, args []string) error {
	target, err := url.Parse("http://" + args[0])
	if err != nil {
		return err
	}
	return http.ListenAndServe(addr, &httputil.ReverseProxy{
		Rewrite:   func(r *httputil.ProxyRequest) { r.SetURL(target) },
		Transport: &http.Transport{MaxIdleConnsPerHost: 1024, DisableCompression: true},
	})
}

// rejectingServer sends the response args[0] to each request.
func rejectingServer(addr string, args []string) error {
	resp, err := http.ReadResponse(bufio.NewReader(strings.NewReader(args[0])), nil)
	if err != nil {
		return err
	}
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return err
	}
	resp.Header.Del("Date")
	return http.ListenAndServe(addr, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		h := w.Header()
		for name, values := range resp.Header {
			for _, value := range values {
				h.Add(name, value)
			}
		}
		w.WriteHeader(resp.StatusCode)
		_, _ = w.Write(body)
	}))
}

// processPerRequest is a net/http server that starts a process for each request with
// os/exec. In the mode "streaming" it streams the output, otherwise it buffers it.
func processPerRequest(addr string, args []string) error {
	mode, command := args[0], args[1:]
	return http.ListenAndServe(addr, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		cmd := exec.CommandContext(r.Context(), command[0], command[1:]...)
		w.Header().Set("Content-Type", "application/octet-stream")
		if mode == "streaming" {
			cmd.Stdin, cmd.Stdout = r.Body, w
			if err := cmd.Run(); err != nil {
				panic(http.ErrAbortHandler)
			}
			return
		}
		body, err := io.ReadAll(r.Body)
		if err != nil {
			w.WriteHeader(http.StatusBadRequest)
			return
		}
		cmd.Stdin = bytes.NewReader(body)
		out, err := cmd.Output()
		if err != nil {
			w.WriteHeader(http.StatusInternalServerError)
			return
		}
		_, _ = w.Write(out)
	}))
}

// functionStatus is the description of a function by an OpenFaaS provider.
type functionStatus struct {
	Name              string            `json:"name"`
	Image             string            `json:"image"`
	Namespace         string            `json:"namespace"`
	EnvProcess        string            `json:"envProcess"`
	Labels            map[string]string `json:"labels"`
	Annotations       map[string]string `json:"annotations"`
	Replicas          int               `json:"replicas"`
	AvailableReplicas int               `json:"availableReplicas"`
	InvocationCount   float64           `json:"invocationCount"`
	CreatedAt         time.Time         `json:"createdAt"`
}

const functionPath = "/system/function/"

// provider is a fake OpenFaaS provider. It responds immediately, while a real one takes
// additional time.
func provider(addr string, _ []string) error {
	return http.ListenAndServe(addr, newProvider())
}

func newProvider() http.Handler {
	created := time.Now()
	labels := map[string]string{"faas_function": "plain", "com.openfaas.scale.zero": "true"}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		name, ok := strings.CutPrefix(r.URL.Path, functionPath)
		if !ok {
			w.WriteHeader(http.StatusNotFound)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(functionStatus{
			Name: name, Image: "example.com/" + name + ":1", Namespace: "default", Labels: labels,
			Replicas: 1, AvailableReplicas: 1, CreatedAt: created,
		})
	})
}

// lookupProxy is a gateway in front of args[0] that queries the provider args[1] for
// each request before it forwards it, like that of OpenFaaS.
func lookupProxy(addr string, args []string) error {
	return http.ListenAndServe(addr, newLookupProxy(args[0], args[1]))
}

func newLookupProxy(target, provider string) http.Handler {
	to := &url.URL{Scheme: "http", Host: target}
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 1024, DisableCompression: true}}
	proxy := &httputil.ReverseProxy{
		Rewrite:   func(r *httputil.ProxyRequest) { r.SetURL(to) },
		Transport: &http.Transport{MaxIdleConnsPerHost: 1024, DisableCompression: true},
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		path, ok := strings.CutPrefix(r.URL.Path, "/function/")
		if !ok {
			w.WriteHeader(http.StatusNotFound)
			return
		}
		name, rest, _ := strings.Cut(path, "/")
		f, err := lookUp(client, provider, name)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadGateway)
			return
		}
		if f.AvailableReplicas == 0 {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		r.URL.Path = "/" + rest
		proxy.ServeHTTP(w, r)
	})
}

func lookUp(client *http.Client, provider, name string) (f functionStatus, err error) {
	resp, err := client.Get("http://" + provider + functionPath + name)
	if err != nil {
		return f, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return f, fmt.Errorf("provider: status %d", resp.StatusCode)
	}
	if err = json.NewDecoder(resp.Body).Decode(&f); err != nil {
		return f, err
	}
	// The connection is only reused if the body was read to the end.
	_, err = io.Copy(io.Discard, resp.Body)
	return f, err
}
