package kube

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/openfaas/faas-provider/logs"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/weir-run/weir/internal/function"
)

const (
	// maxLogStreams limits the pods whose logs are read at the same time, for all requests.
	maxLogStreams = 200
	// maxLogPods is the limit for one request, which reads the newest pods.
	maxLogPods = 50
	// maxLogLine is the length in bytes at which a line is split into several messages.
	maxLogLine = 64 << 10
	// followInterval is how often new pods are looked for, and broken streams are opened again.
	followInterval = time.Second
)

// logPod is a pod whose logs can be read.
type logPod struct {
	name, container string
	created         time.Time
}

// Logs passes the log lines of a function's pods to yield. r.Tail is the maximum for each pod.
// Without r.Follow the lines are in order of time.
func (p *Provider) Logs(ctx context.Context, r logs.Request, yield func(logs.Message) error) error {
	a, err := p.servedAPI(r.Namespace)
	if err != nil {
		return err
	}
	pods, err := p.view.logPods(r)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // closes the streams
	if r.Follow {
		f := follower{
			p: p, api: a, request: r, messages: make(chan logs.Message), ended: make(chan streamEnd),
			reading: map[string]bool{}, last: map[string]time.Time{},
		}
		defer f.readers.Wait()
		defer cancel()
		return f.run(ctx, pods, yield)
	}
	if r.Instance != "" && len(pods) == 0 {
		return deployErrorf(function.ErrNotFound, "function %s.%s has no pod %s", r.Name, r.Namespace, r.Instance)
	}
	return p.pastLogs(ctx, a, r, pods, yield)
}

// logPods returns the newest pods of a function that match r, the oldest of them first.
func (v *view) logPods(r logs.Request) ([]logPod, error) {
	ref := function.Ref{Name: r.Name, Namespace: r.Namespace}
	if _, err := v.target(ref); err != nil {
		return nil, err
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	w := v.servedWorkload(ref)
	if w == nil {
		return nil, nil
	}
	var all []logPod
	for _, pod := range w.pods {
		if r.Instance == "" || r.Instance == pod.info.Name {
			all = append(all, logPod{pod.info.Name, pod.container.Value(), pod.info.Created})
		}
	}
	slices.SortFunc(all, func(a, b logPod) int { return a.created.Compare(b.created) })
	return all[max(0, len(all)-maxLogPods):], nil
}

// pastLogs merges the logs of the pods by time. If it cannot read some of them, it returns the
// first error after the logs of the others.
func (p *Provider) pastLogs(ctx context.Context, a *api, r logs.Request, pods []logPod, yield func(logs.Message) error) error {
	var open []*logStream // those with a message that was not passed on yet
	defer func() {
		for _, s := range open {
			s.close()
		}
	}()
	var failed error
	for _, pod := range pods {
		s, err := p.openLog(ctx, a, r, pod, sinceOf(r))
		if err != nil {
			if failed == nil && !notStarted(err) {
				failed = err
			}
			continue
		}
		if s.next() != nil {
			s.close()
			continue
		}
		open = append(open, s)
	}
	for len(open) > 0 {
		first := slices.MinFunc(open, func(a, b *logStream) int { return a.message.Timestamp.Compare(b.message.Timestamp) })
		if err := yield(first.message); err != nil {
			return err
		}
		if first.next() != nil {
			first.close()
			open = slices.DeleteFunc(open, func(s *logStream) bool { return s == first })
		}
	}
	return cmp.Or(ctx.Err(), failed)
}

// follower reads the logs of a function's pods until its context is done.
type follower struct {
	p       *Provider
	api     *api
	request logs.Request

	readers  sync.WaitGroup
	messages chan logs.Message
	ended    chan streamEnd
	// reading has the pods whose logs are being read, last the time of each pod's last line.
	reading map[string]bool
	last    map[string]time.Time
}

type streamEnd struct {
	pod string
	err error
}

func (f *follower) run(ctx context.Context, pods []logPod, yield func(logs.Message) error) error {
	for _, pod := range pods {
		f.start(ctx, pod, f.request)
	}
	all := f.request
	all.Tail = 0 // pods that are found later have not written much yet
	poll := time.NewTicker(followInterval)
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
			if end.err != nil && !notStarted(end.err) && len(f.reading)+len(f.last) == 0 {
				return end.err // no pod can be read at all
			}
		case <-poll.C:
			pods, err := f.p.view.logPods(f.request)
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
func (f *follower) start(ctx context.Context, pod logPod, r logs.Request) {
	f.reading[pod.name] = true
	after, known := f.last[pod.name]
	if !known {
		after = sinceOf(r)
	}
	f.readers.Go(func() {
		err := f.read(ctx, pod, r, after)
		select {
		case f.ended <- streamEnd{pod.name, err}:
		case <-ctx.Done():
		}
	})
}

func (f *follower) read(ctx context.Context, pod logPod, r logs.Request, after time.Time) error {
	s, err := f.p.openLog(ctx, f.api, r, pod, after)
	if err != nil {
		return err
	}
	defer s.close()
	for s.next() == nil {
		select {
		case f.messages <- s.message:
		case <-ctx.Done():
			return nil
		}
	}
	return nil
}

// sinceOf returns the time after which the lines of r are, or the zero time.
func sinceOf(r logs.Request) time.Time {
	if r.Since == nil || r.Since.IsZero() {
		return time.Time{}
	}
	return r.Since.Add(-1)
}

// notStarted reports whether a pod has no logs yet, or none any more.
func notStarted(err error) bool {
	return errors.Is(err, function.ErrInvalid) || errors.Is(err, function.ErrNotFound)
}

// logStream reads the log of one pod.
type logStream struct {
	body    io.ReadCloser
	lines   *bufio.Reader
	release func()
	// message is the last one that was read; partial: its line goes on.
	message logs.Message
	partial bool
	after   time.Time
}

func (p *Provider) openLog(ctx context.Context, a *api, r logs.Request, pod logPod, after time.Time) (*logStream, error) {
	select {
	case p.logStreams <- struct{}{}:
	default:
		return nil, fmt.Errorf("%w: weir reads the logs of %d pods already: try again later", function.ErrUnavailable, maxLogStreams)
	}
	release := func() { <-p.logStreams }
	options := &corev1.PodLogOptions{Container: pod.container, Follow: r.Follow, Timestamps: true}
	if r.Tail > 0 {
		lines := int64(r.Tail)
		options.TailLines = &lines
	}
	if !after.IsZero() {
		options.SinceTime = &metav1.Time{Time: after} // in whole seconds: next skips the rest
	}
	body, err := a.core.Pods(r.Namespace).GetLogs(pod.name, options).Stream(ctx)
	if err != nil {
		release()
		if apierrors.IsNotFound(err) {
			return nil, deployErrorf(function.ErrNotFound, "pod %s: %v", pod.name, err)
		}
		call := apiCall{"get", "pods/log", r.Namespace}
		if apierrors.IsForbidden(err) {
			return nil, deployErrorf(function.ErrForbidden, "weir may not %s: set the value logs.enabled=true of weir's chart, or use kubectl logs: %v", call, err)
		}
		return nil, call.wrapDeploy(err)
	}
	return &logStream{
		body: body, lines: bufio.NewReaderSize(body, maxLogLine), release: release, after: after,
		message: logs.Message{Name: r.Name, Namespace: r.Namespace, Instance: pod.name},
	}, nil
}

func (s *logStream) close() {
	s.body.Close()
	s.release()
}

// next reads the next message. It returns an error at the end of the log.
func (s *logStream) next() error {
	for {
		line, more, err := s.lines.ReadLine()
		if err != nil {
			return err
		}
		text, continued := string(line), s.partial
		s.partial = more
		if !continued {
			timestamp, rest, _ := strings.Cut(text, " ")
			if t, err := time.Parse(time.RFC3339Nano, timestamp); err == nil {
				s.message.Timestamp, text = t, rest
			}
		}
		if s.after.IsZero() || s.message.Timestamp.After(s.after) {
			s.message.Text = text
			return nil
		}
	}
}
