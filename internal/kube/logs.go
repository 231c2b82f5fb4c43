package kube

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/openfaas/faas-provider/logs"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/client"
	"github.com/weir-run/weir/internal/scale/fleet"
)

const (
	// maxLogStreams limits the pods whose logs are read at the same time, for all requests.
	maxLogStreams = 200
	// maxLogPods is the limit for one request, which reads the newest pods.
	maxLogPods = 50
	// maxLogLine is the length in bytes at which a line is split into several messages.
	maxLogLine = 64 << 10
	// logFollowInterval is how often new pods are looked for, and broken streams are opened again.
	logFollowInterval = time.Second
)

// logPod is a pod whose logs can be read.
type logPod struct {
	name, container string
	created         time.Time
}

// Logs passes the log lines of a function's pods to yield. r.Tail is the maximum for each pod.
// Without r.Follow the lines are in order of time.
func (p *Provider) Logs(ctx context.Context, r logs.Request, yield func(logs.Message) error) error {
	a, err := p.apiForNamespace(r.Namespace)
	if err != nil {
		return err
	}
	pods, err := p.cache.logPods(r)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // closes the streams
	if r.Follow {
		f := logFollower{
			p: p, api: a, request: r, messages: make(chan logs.Message), ended: make(chan logStreamResult),
			reading: map[string]bool{}, last: map[string]time.Time{},
		}
		defer f.readers.Wait()
		defer cancel()
		return f.run(ctx, pods, yield)
	}
	if r.Instance != "" && len(pods) == 0 {
		return client.UserErrorf(function.ErrNotFound, "function %s.%s has no pod %s", r.Name, r.Namespace, r.Instance)
	}
	return p.pastLogs(ctx, a, r, pods, yield)
}

// logPods returns the newest pods of a function that match r, the oldest of them first.
func (c *objectCache) logPods(r logs.Request) ([]logPod, error) {
	ref := function.Ref{Name: r.Name, Namespace: r.Namespace}
	if _, err := c.latestTarget(ref); err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	w := c.servedWorkload(ref)
	if w == nil {
		return nil, nil
	}
	var all []logPod
	for _, pod := range w.pods {
		if r.Instance == "" || r.Instance == pod.Info.Name {
			all = append(all, logPod{pod.Info.Name, pod.ContainerName(), pod.Info.Created})
		}
	}
	slices.SortFunc(all, func(a, b logPod) int { return a.created.Compare(b.created) })
	return all[max(0, len(all)-maxLogPods):], nil
}

// pastLogs merges the logs of the pods by time. If it cannot read some of them, it returns the
// first error after the logs of the others.
func (p *Provider) pastLogs(ctx context.Context, a *client.API, r logs.Request, pods []logPod, yield func(logs.Message) error) error {
	errs := fleet.MergeLogs(ctx, pods, func(ctx context.Context, pod logPod, yield func(logs.Message) error) error {
		if err := p.readLog(ctx, a, r, pod, logsSinceTime(r), yield); !isLogUnavailable(err) {
			return err
		}
		return nil
	}, func(_ logPod, m logs.Message) error { return yield(m) })
	return cmp.Or(ctx.Err(), cmp.Or(errs...))
}

// logFollower reads the logs of a function's pods until its context is done.
type logFollower struct {
	p       *Provider
	api     *client.API
	request logs.Request

	readers  sync.WaitGroup
	messages chan logs.Message
	ended    chan logStreamResult
	// reading has the pods whose logs are being read, last the time of each pod's last line.
	reading map[string]bool
	last    map[string]time.Time
}

type logStreamResult struct {
	pod string
	err error
}

func (f *logFollower) run(ctx context.Context, pods []logPod, yield func(logs.Message) error) error {
	for _, pod := range pods {
		f.start(ctx, pod, f.request)
	}
	all := f.request
	all.Tail = 0 // pods that are found later have not written much yet
	poll := time.NewTicker(logFollowInterval)
	defer poll.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case m := <-f.messages:
			f.last[m.Instance] = m.Timestamp
			if err := yield(m); err != nil {
				return err
			}
		case end := <-f.ended:
			delete(f.reading, end.pod)
			if end.err != nil && !isLogUnavailable(end.err) && len(f.reading)+len(f.last) == 0 {
				return end.err // no pod can be read at all
			}
		case <-poll.C:
			pods, err := f.p.cache.logPods(f.request)
			if err != nil {
				continue // deleted; it may be created again
			}
			for _, pod := range pods {
				if !f.reading[pod.name] {
					f.start(ctx, pod, all)
				}
			}
		}
	}
}

// start reads the lines of a pod that were not passed on yet.
func (f *logFollower) start(ctx context.Context, pod logPod, r logs.Request) {
	f.reading[pod.name] = true
	after, known := f.last[pod.name]
	if !known {
		after = logsSinceTime(r)
	}
	f.readers.Go(func() {
		err := f.p.readLog(ctx, f.api, r, pod, after, fleet.SendLogsTo(ctx, f.messages))
		select {
		case f.ended <- logStreamResult{pod.name, err}:
		case <-ctx.Done():
		}
	})
}

// logsSinceTime returns the time after which the lines of r are, or the zero time.
func logsSinceTime(r logs.Request) time.Time {
	if r.Since == nil || r.Since.IsZero() {
		return time.Time{}
	}
	return r.Since.Add(-1)
}

// isLogUnavailable reports whether a pod has no logs yet, or none any more.
func isLogUnavailable(err error) bool {
	return errors.Is(err, function.ErrInvalid) || errors.Is(err, function.ErrNotFound)
}

// readLog passes the lines of one pod that are later than after to yield, until its log ends or yield fails.
// It returns an error only if it cannot open the log.
func (p *Provider) readLog(ctx context.Context, a *client.API, r logs.Request, pod logPod, after time.Time, yield func(logs.Message) error) error {
	select {
	case p.logStreams <- struct{}{}:
	default:
		return fmt.Errorf("%w: weir reads the logs of %d pods already: try again later", function.ErrUnavailable, maxLogStreams)
	}
	defer func() { <-p.logStreams }()
	options := &corev1.PodLogOptions{Container: pod.container, Follow: r.Follow, Timestamps: true}
	if r.Tail > 0 {
		lines := int64(r.Tail)
		options.TailLines = &lines
	}
	if !after.IsZero() {
		options.SinceTime = &metav1.Time{Time: after} // in whole seconds: the loop skips the rest
	}
	body, err := a.Core.Pods(r.Namespace).GetLogs(pod.name, options).Stream(ctx)
	if err != nil {
		if apierrors.IsNotFound(err) {
			return client.UserErrorf(function.ErrNotFound, "pod %s: %v", pod.name, err)
		}
		call := client.APIRequest{Verb: "get", Resource: "pods/log", Namespace: r.Namespace}
		if apierrors.IsForbidden(err) {
			return client.UserErrorf(function.ErrForbidden, "weir may not %s: set the value logs.enabled=true of weir's chart, or use kubectl logs: %v", call, err)
		}
		return call.WrapDeployError(err)
	}
	defer body.Close()
	lines := bufio.NewReaderSize(body, maxLogLine)
	m := logs.Message{Name: r.Name, Namespace: r.Namespace, Instance: pod.name}
	for continued := false; ; { // a long line goes on in the next message
		line, more, err := lines.ReadLine()
		if err != nil {
			return nil
		}
		m.Text = string(line)
		if !continued {
			timestamp, rest, _ := strings.Cut(m.Text, " ")
			if t, err := time.Parse(time.RFC3339Nano, timestamp); err == nil {
				m.Timestamp, m.Text = t, rest
			}
		}
		continued = more
		if (after.IsZero() || m.Timestamp.After(after)) && yield(m) != nil {
			return nil
		}
	}
}
