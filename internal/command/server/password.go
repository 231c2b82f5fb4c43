package server

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// passwordFile is the name of the file with the generated password, in
// WEIR_DATA_DIR or the user's configuration directory (os.UserConfigDir).
const passwordFile = "password"

// generatePassword sets the password if none is configured. It is stored, so that it
// stays the same after a restart. If that fails, all requests to protected routes are
// rejected.
func (w *Server) generatePassword() {
	if w.config.BasicAuthPassword != "" {
		return
	}
	file, password, err := StoredPassword(w.config.DataDir)
	if err != nil {
		w.log.Warn("no password configured, and none can be stored: requests to /system/... are rejected; set WEIR_BASIC_AUTH_PASSWORD or WEIR_BASIC_AUTH_PASSWORD_FILE", "error", err)
		return
	}
	w.passwordFile, w.config.BasicAuthPassword = file, password
}

// checkPasswordSecret allows the password file to be missing with WEIR_BASIC_AUTH_SECRET: it is a
// mount of that Secret, which is empty at first.
func (s *Config) checkPasswordSecret(report reportFunc) {
	if s.BasicAuthSecret == "" {
		return
	}
	if s.Provider != "kubernetes" {
		report("WEIR_BASIC_AUTH_SECRET needs WEIR_PROVIDER=kubernetes: use WEIR_BASIC_AUTH_PASSWORD_FILE instead")
	}
	if info, err := os.Stat(s.BasicAuthPasswordFile); errors.Is(err, os.ErrNotExist) || err == nil && info.Size() == 0 {
		s.BasicAuthPasswordFile = ""
	}
}

// logLoginHint logs how to log in with a generated password.
func (w *Server) logLoginHint() {
	if w.passwordFile == "" {
		return
	}
	w.log.Info("no password configured: /system/... needs the generated one", "file", w.passwordFile,
		"login", fmt.Sprintf("faas-cli login --gateway %s --username %s --password-stdin < '%s'", w.GatewayURL(), w.config.BasicAuthUser, w.passwordFile))
}

// StoredPassword returns the password from the password file in dir, by default the user's
// configuration directory, and generates it if necessary.
func StoredPassword(dir string) (file, password string, err error) {
	if dir == "" {
		dir, err = os.UserConfigDir()
		if err != nil {
			return "", "", err
		}
		dir = filepath.Join(dir, "weir")
	}
	file, err = filepath.Abs(filepath.Join(dir, passwordFile))
	if err != nil {
		return "", "", err
	}
	if err = os.MkdirAll(dir, 0o700); err != nil {
		return "", "", err
	}
	f, err := os.OpenFile(file, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return "", "", err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	// Another instance of weir may be started by the same user at the same time.
	if err = unix.Flock(int(f.Fd()), unix.LOCK_EX); err != nil {
		return "", "", err
	}
	if err = f.Chmod(0o600); err != nil {
		return "", "", err
	}
	text, err := io.ReadAll(io.LimitReader(f, maxPasswordSize))
	password = strings.TrimSpace(string(text))
	if err != nil || password != "" {
		return file, password, err
	}
	password = rand.Text()
	_, err = f.WriteString(password)
	return file, password, errors.Join(err, f.Sync())
}
