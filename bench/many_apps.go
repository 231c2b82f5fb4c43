package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
)

// app is a server of one process. It keeps the body of each POST in memory, and responds with "$APP $RELEASE PID".
// At SIGTERM, it appends the bodies to the file $APP.saved.
type app struct{ name, command string }

// realApps returns one app of each framework.
func (s settings) realApps(ctx context.Context) ([]app, error) {
	root, err := os.Getwd()
	if err != nil {
		return nil, err
	}
	sources, modules := filepath.Join(root, "bench/testdata/many"), filepath.Join(root, "bin/express/node_modules")
	if _, err := os.Stat(modules); err != nil {
		return nil, errNoPrograms
	}
	if out, err := exec.CommandContext(ctx, "javac", "-d", s.dir, sources+"/App.java").CombinedOutput(); err != nil {
		return nil, fmt.Errorf("javac: %w\n%s", err, out)
	}
	return []app{
		{"flask", fmt.Sprintf("/usr/bin/python3 -B -m flask --app '%s/flask_app.py' run --port $PORT", sources)},
		{"django", fmt.Sprintf("/usr/bin/python3 '%s/django_app.py' runserver --noreload $PORT", sources)},
		{"express", fmt.Sprintf("env 'NODE_PATH=%s' node '%s/express_app.js'", modules, sources)},
		{"java", fmt.Sprintf("java -cp '%s' App", s.dir)},
	}, nil
}

// standIns returns n apps that have these sizes in turn, in MiB.
func (s settings) standIns(n int, sizes ...int) []app {
	apps := make([]app, n)
	for i := range apps {
		argv := s.role("stand-in", "127.0.0.1", strconv.Itoa(sizes[i%len(sizes)]))
		apps[i] = app{fmt.Sprint("app-", i), strings.Join(argv, " ")}
	}
	return apps
}

// saveTime is how long a stand-in holds its memory after SIGTERM, so that those that stop together overlap.
const saveTime = 100 * time.Millisecond

// standIn is an app that fills args[0] MiB, and needs little CPU.
func standIn(host string, args []string) error {
	size, err := strconv.Atoi(args[0])
	if err != nil {
		return err
	}
	defer runtime.KeepAlive(bytes.Repeat([]byte{1}, size<<20))
	stop := make(chan os.Signal, 1)
	signal.Notify(stop, syscall.SIGTERM)
	listener, err := net.Listen("tcp", host+":"+os.Getenv("PORT"))
	if err != nil {
		return err
	}
	var mu sync.Mutex
	var writes bytes.Buffer
	go http.Serve(listener, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		if _, err := io.Copy(&writes, r.Body); err == nil {
			fmt.Fprintln(w, os.Getenv("APP"), os.Getenv("RELEASE"), os.Getpid())
		}
	}))
	<-stop
	mu.Lock() // no more writes are acknowledged
	time.Sleep(saveTime)
	file, err := os.OpenFile(os.Getenv("APP")+".saved", os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	_, err = writes.WriteTo(file)
	return errors.Join(err, file.Close())
}
