package program

import (
	"bytes"
	"os"
	"path/filepath"
	"regexp"
)

var (
	gunicornCommand = regexp.MustCompile(`(^|[\s/"'])gunicorn(["'\s]|$)`)
	gunicornConfig  = regexp.MustCompile(`\s["']?(-c|--config)`)
)

// keepGunicornOnLoopback changes the environment of a handler. Alone, gunicorn listens on 127.0.0.1, but PORT makes it listen on
// all addresses. The variable set here outranks a configuration file, so it is left out if one may have an address.
func (d *Definition) keepGunicornOnLoopback(handler map[string]string) {
	const variable = "GUNICORN_CMD_ARGS"
	command := d.command()
	if !d.Server || !gunicornCommand.MatchString(command) || gunicornConfig.MatchString(command) || handler[variable] != "" {
		return
	}
	if config, _ := os.ReadFile(filepath.Join(d.Directory, "gunicorn.conf.py")); !bytes.Contains(config, []byte("bind")) {
		handler[variable] = "--bind=" + LoopbackAddress + ":" + handler["PORT"]
	}
}
