package server

import (
	"context"
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"sync"

	"github.com/weir-run/weir/internal/command/client"
)

// StateDir returns the directory for what weir stores for its user.
func StateDir() (string, error) {
	if state := os.Getenv("XDG_STATE_HOME"); filepath.IsAbs(state) {
		return filepath.Join(state, "weir"), nil
	}
	home, err := os.UserHomeDir()
	if err != nil {
		return "", err
	}
	return filepath.Join(home, ".local", "state", "weir"), nil
}

// InstanceDirs returns the directories in which a weir with this data directory records that it runs.
// XDG_RUNTIME_DIR is not among them, because it differs between the terminals and the cron jobs of one user.
func InstanceDirs(dataDir string) (dirs []string) {
	if state, err := StateDir(); err == nil {
		dirs = append(dirs, state)
	}
	if dataDir != "" {
		dirs = append(dirs, dataDir)
	}
	return dirs
}

// registerInstance lets the commands on this machine find weir, until ctx is done or remove is called.
func (w *Server) registerInstance(ctx context.Context) (remove func()) {
	if w.token == "" {
		return func() {}
	}
	instance := client.Instance{User: w.config.BasicAuthUser, Token: w.token}
	instance.Listen, _ = netip.ParseAddrPort(w.listener.Addr().String()) // the address of a TCP listener
	instance.Dir, _ = os.Getwd()                                         // only selects among several instances
	var removers []func()
	var errs []error
	for _, dir := range InstanceDirs(w.config.DataDir) {
		if remove, err := instance.Register(dir); err != nil {
			errs = append(errs, err)
		} else {
			removers = append(removers, remove)
		}
	}
	if len(removers) == 0 {
		if len(errs) == 0 {
			errs = append(errs, errors.New("HOME is not set"))
		}
		w.log.Info("weir cannot record that it runs: weir status and the other commands need --url and the password", "error", errors.Join(errs...))
	}
	remove = sync.OnceFunc(func() {
		for _, remove := range removers {
			remove()
		}
	})
	context.AfterFunc(ctx, remove) // another program may take the port while weir drains
	return remove
}
