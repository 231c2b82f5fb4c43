package main

import (
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"
)

// visit is one write to an app. It is never repeated.
type visit struct {
	app, write string
	wait       float64 // milliseconds until the whole response
	size       int64   // the app's anonymous memory right afterwards
	err        error   // nil if the write was acknowledged
}

func (h *appHost) visit(a app) visit {
	v := visit{app: a.name, write: rand.Text() + "\n"}
	began := time.Now()
	pid, err := h.post(a, v.write)
	v.wait, v.err = time.Since(began).Seconds()*1000, err
	v.size, _ = processMemory(pid, "RssAnon") // 0 if it has ended already
	return v
}

// post returns an error unless the present release of the app responds.
func (h *appHost) post(a app, text string) (pid int, err error) {
	resp, err := h.client.Post("http://"+h.weir.addr+"/function/"+a.name, "text/plain", strings.NewReader(text))
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return 0, err
	}
	_, err = fmt.Sscanf(string(body), fmt.Sprintf("%s %d %%d", a.name, h.release), &pid)
	if err != nil || resp.StatusCode != http.StatusOK {
		return 0, fmt.Errorf("status %d: %.500q", resp.StatusCode, body)
	}
	return pid, nil
}

// visitInTurn ends early after an OOM kill.
func (h *appHost) visitInTurn(apps []app) (visits []visit) {
	for _, a := range apps {
		visits = append(visits, h.visit(a))
		if h.hasKills() {
			break
		}
	}
	return visits
}

func (h *appHost) visitAtOnce(apps []app) []visit {
	visits := make([]visit, len(apps))
	var all sync.WaitGroup
	for i, a := range apps {
		all.Go(func() { visits[i] = h.visit(a) })
	}
	all.Wait()
	return visits
}

// isSaved reports whether the app's file has the write.
func (h *appHost) isSaved(v visit) bool {
	saved, _ := os.ReadFile(filepath.Join(h.dir, v.app+".saved"))
	return strings.Contains(string(saved), v.write)
}
