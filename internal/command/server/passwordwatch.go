package server

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/weir-run/weir/internal/base/wait"
)

var (
	errNotRegularFile = errors.New("not a regular file")
	errNewOwner       = errors.New("the file or a directory above it has a new owner: restart weir if that is intended")
)

// passwordPollInterval is how often weir reads its own password file. A password applies when two reads in a row
// have found it, so that the beginning of a file that is being written opens nothing.
const passwordPollInterval = time.Second

// rotatingPassword is a password in a file that may be replaced. Only one goroutine may use it at a time.
type rotatingPassword struct {
	file string
	// trim is for the generated password, whose file StoredPassword reads without surrounding spaces.
	trim bool
	log  *slog.Logger
	// owners are the pathOwners at the start. In a directory such as /tmp, anybody can take the name of a deleted file.
	owners []int

	last    string
	failing bool
}

// read returns the last password if the file has none.
func (p *rotatingPassword) read() string {
	password, err := p.readFile()
	switch {
	case err == nil:
		p.last = password
	case !p.failing && !errors.Is(err, errNotRegularFile):
		p.log.Warn("a password file cannot be used, so the last password stays in use: write a password to it", "file", p.file, "error", err)
	}
	p.failing = err != nil
	return p.last
}

func (p *rotatingPassword) readFile() (string, error) {
	if info, err := os.Stat(p.file); err == nil && !info.Mode().IsRegular() {
		return "", errNotRegularFile // a pipe can be read only once
	}
	owners, err := pathOwners(p.file)
	if err != nil {
		return "", err
	}
	if slices.ContainsFunc(owners, p.isStranger) {
		return "", errNewOwner
	}
	password, err := ReadPassword(p.file)
	switch trimmed := strings.TrimSpace(password); {
	case trimmed == "":
		return "", cmp.Or(err, errors.New("only spaces: expected a password"))
	case p.trim:
		return trimmed, nil
	}
	return password, nil
}

func (p *rotatingPassword) isStranger(user int) bool {
	return user != 0 && user != os.Geteuid() && !slices.Contains(p.owners, user)
}

// pathOwners returns the users who own a file and the directories above it, with and without following links.
func pathOwners(file string) (users []int, _ error) {
	target, err := filepath.EvalSymlinks(file)
	if err != nil {
		return nil, err
	}
	for _, path := range []string{file, target} {
		for ; path != filepath.Dir(path); path = filepath.Dir(path) {
			var stat syscall.Stat_t
			if err := syscall.Lstat(path, &stat); err != nil {
				return nil, err
			}
			users = append(users, int(stat.Uid))
		}
	}
	return users, nil
}

// watch calls apply with each new password, until ctx is done.
func (p *rotatingPassword) watch(ctx context.Context, apply func(string)) {
	applied := p.last
	for wait.Sleep(ctx, passwordPollInterval) == nil {
		before := p.last
		if p.read() == before && !p.failing && before != applied {
			applied = before
			apply(applied)
			p.log.Info("the password file has changed; only the new password is valid", "file", p.file)
		}
	}
}

// followPasswordFile applies changes of weir's own password until Close. WEIR_BASIC_AUTH_SECRET takes precedence over any file.
func (w *Server) followPasswordFile(apply func(string)) {
	file := cmp.Or(w.passwordFile, w.config.BasicAuthPasswordFile)
	if file == "" || w.config.BasicAuthSecret != "" {
		return
	}
	ctx, stop := context.WithCancel(context.Background())
	w.closers = append(w.closers, stop)
	p := w.newRotatingPassword(file, w.config.BasicAuthPassword)
	p.trim = w.passwordFile != ""
	go p.watch(ctx, apply)
}

// natsPassword returns jetstream.Config.CurrentPassword.
func (w *Server) natsPassword() func() string {
	if w.config.NatsPasswordFile == "" {
		return nil
	}
	return w.newRotatingPassword(w.config.NatsPasswordFile, w.config.NatsPassword).read
}

func (w *Server) newRotatingPassword(file, password string) *rotatingPassword {
	owners, _ := pathOwners(file) // read reports the error
	return &rotatingPassword{file: file, log: w.log, owners: owners, last: password}
}
