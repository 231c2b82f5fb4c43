package main

import (
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"strings"
	"sync"
	"time"
)

var (
	errNotAtZero = errors.New("the function does not scale to zero; set its idle time to 60 s")
	errNoPods    = errors.New("no pod was seen; check the URL and the pods' label " + podLabel)
)

const (
	sampleInterval = 250 * time.Millisecond
	// patience limits a call's wait, and the time that an idle function takes to reach zero.
	patience = 5 * time.Minute
	body     = "versus"
)

// A target is one function in one system.
type target struct {
	label, url string
	header     http.Header
	pods       func() int
}

// send uses a new connection, so that a Service spreads the calls over its instances.
func (t target) send(c call) error {
	r, err := http.NewRequest(http.MethodPost, fmt.Sprintf("%s?ms=%d", t.url, c.work.Milliseconds()), strings.NewReader(body))
	if err != nil {
		return err
	}
	r.Header, r.Host = t.header, t.header.Get("Host")
	client := http.Client{Timeout: c.work + patience, Transport: &http.Transport{DisableKeepAlives: true}}
	response, err := client.Do(r)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	got, err := io.ReadAll(io.LimitReader(response.Body, 512))
	if err == nil && (response.StatusCode != http.StatusOK || string(got) != body) {
		return fmt.Errorf("status %d with the body %q", response.StatusCode, got)
	}
	return err
}

func (t target) waitForZero() error {
	for deadline := time.Now().Add(patience); t.pods() > 0; time.Sleep(sampleInterval) {
		if time.Now().After(deadline) {
			return fmt.Errorf("%s: %w", t.label, errNotAtZero)
		}
	}
	return nil
}

// replay sends each call on time, whether or not earlier ones have ended. A wait counts from the
// planned time, so a late client cannot hide it.
func (t target) replay(l load, begin time.Time) result {
	var (
		mu     sync.Mutex
		open   sync.WaitGroup
		waits  []float64
		failed int
	)
	for _, c := range l.calls {
		time.Sleep(time.Until(begin.Add(c.at)))
		open.Go(func() {
			err := t.send(c)
			wait := (time.Since(begin) - c.at - c.work).Seconds()
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				failed++
				log.Printf("%s: the call at %.1f s failed: %v", t.label, c.at.Seconds(), err)
			} else if c.at >= l.warmUp {
				waits = append(waits, wait)
			}
			if err == nil && wait > slackSeconds {
				log.Printf("%s: the call at %.1f s waited %.2f s", t.label, c.at.Seconds(), wait)
			}
		})
	}
	open.Wait()
	return result{p50: percentile(waits, 50), p99: percentile(waits, 99), failed: failed}
}

// measure replays a load, and counts pod-seconds until its last pod has gone.
func (t target) measure(l load, begin time.Time) (result, error) {
	var r result
	done := make(chan error)
	go func() {
		r = t.replay(l, begin)
		done <- t.waitForZero()
	}()
	podSeconds, pods, last := 0.0, 0, begin
	for {
		select {
		case err := <-done:
			if podSeconds == 0 {
				err = fmt.Errorf("%s: %w", t.label, errNoPods)
			}
			r.podSeconds = podSeconds
			return r, err
		case now := <-time.After(sampleInterval):
			podSeconds += float64(pods) * now.Sub(last).Seconds()
			last = now
			if n := t.pods(); n != pods {
				pods = n
				log.Printf("%s: %d pods at %.1f s", t.label, n, now.Sub(begin).Seconds())
			}
		}
	}
}
