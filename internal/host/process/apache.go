package process

import (
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/weir-run/weir/internal/host/proctable"
)

// IsApache reports whether the handler is the Apache HTTP Server: its image or its command says so, or it has run Apache.
func (r *Reaper) IsApache(command, environ []string) bool {
	official := slices.ContainsFunc(environ, func(v string) bool { // the images httpd and php:apache
		return strings.HasPrefix(v, "HTTPD_PREFIX=") || strings.HasPrefix(v, "APACHE_CONFDIR=")
	})
	line := strings.ToLower(strings.Join(command, " ")) // apache2-foreground, httpd -DFOREGROUND
	named := strings.Contains(line, "foreground") && (strings.Contains(line, "apache") || strings.Contains(line, "httpd"))
	return official || named || r.hasRunApache()
}

// hasRunApache looks for Apache among the descendants, and remembers it. Other programs named httpd ignore SIGWINCH.
func (r *Reaper) hasRunApache() bool {
	descendants := proctable.WithDescendants(proctable.OwnDescendants(), func(p proctable.Process) bool { return p.Parent == os.Getpid() })
	if slices.ContainsFunc(descendants, func(p proctable.Process) bool {
		return slices.Contains([]string{"apache2", "httpd"}, p.Program()) && p.CatchesSignal(syscall.SIGWINCH)
	}) {
		r.apache.Store(true)
	}
	return r.apache.Load()
}
