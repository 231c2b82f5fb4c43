package main

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"sync"
)

const (
	// podLabel has the value weir-FUNCTION or peer-FUNCTION.
	podLabel = "versus"
	podsPath = "/api/v1/pods?labelSelector=" + podLabel
)

type object struct {
	Metadata struct {
		UID, ResourceVersion string
		Labels               map[string]string
	}
}

// A podWatch follows the pods of all namespaces with kubectl, also pending and terminating ones.
type podWatch struct {
	cmd    *exec.Cmd
	labels sync.Map // by UID
	ended  chan error
}

func kubectlGet(path string) *exec.Cmd {
	cmd := exec.Command("kubectl", "get", "--raw", path)
	cmd.Stderr = os.Stderr
	return cmd
}

func watchPods() (*podWatch, error) {
	var list struct {
		object
		Items []object
	}
	text, err := kubectlGet(podsPath).Output()
	if err == nil {
		err = json.Unmarshal(text, &list)
	}
	if err != nil {
		return nil, fmt.Errorf("list pods: %w", err)
	}
	w := &podWatch{ended: make(chan error, 1)}
	for _, pod := range list.Items {
		w.add(pod)
	}
	w.cmd = kubectlGet(podsPath + "&watch=true&timeoutSeconds=86400&resourceVersion=" + list.Metadata.ResourceVersion)
	stream, err := w.cmd.StdoutPipe()
	if err == nil {
		err = w.cmd.Start()
	}
	if err != nil {
		return nil, fmt.Errorf("watch pods: %w", err)
	}
	go func() { w.ended <- w.follow(json.NewDecoder(stream)) }()
	return w, nil
}

func (w *podWatch) add(pod object) { w.labels.Store(pod.Metadata.UID, pod.Metadata.Labels[podLabel]) }

func (w *podWatch) follow(events *json.Decoder) error {
	for {
		var event struct {
			Type   string
			Object object
		}
		if err := events.Decode(&event); err != nil {
			return err
		}
		switch event.Type {
		case "ADDED":
			w.add(event.Object)
		case "DELETED":
			w.labels.Delete(event.Object.Metadata.UID)
		}
	}
}

func (w *podWatch) count(label string) (n int) {
	for _, l := range w.labels.Range {
		if l == label {
			n++
		}
	}
	return n
}

// close returns an error if the watch has ended before.
func (w *podWatch) close() (err error) {
	if len(w.ended) > 0 {
		err = fmt.Errorf("the watch of the pods ended early, so the pod-seconds are wrong; run again: %w", <-w.ended)
	}
	w.cmd.Process.Kill()
	w.cmd.Wait()
	return err
}
