package build

import (
	"bytes"
	"cmp"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"github.com/weir-run/weir/internal/host/portlock"
)

// fixedPortPool are for servers that listen on a fixed port. They are above those of the local provider, and below
// those that Linux uses for outgoing connections. Each build gets another, so that the old and the new one can run at
// the same time.
var fixedPortPool = portlock.NewPortPool(30000, 32699, 1)

// maxSourceSize is the maximum size of a template's file that may contain the port of the server.
const maxSourceSize = 1 << 20

// The servers of OpenFaaS's templates listen on all addresses, but only fwatchdog connects to them.
var (
	nodeOnLoopback  = strings.NewReplacer("app.listen(port, () =>", `app.listen(port, "127.0.0.1", () =>`)
	fixedOnLoopback = strings.NewReplacer("0.0.0.0", "127.0.0.1", `fmt.Sprintf(":%d"`, `fmt.Sprintf("127.0.0.1:%d"`)
)

// configureServerPort makes the server of the template listen on a port of its own. Most servers read http_port:
// then weir chooses a port for each replica. In others, configureServerPort replaces the number in the copy of
// the template. All replicas would then use the same port, and so there is only one.
func (b *builder) configureServerPort() error {
	name := "upstream_url"
	if b.env[name] == "" {
		name = "http_upstream_url"
	}
	if strings.Contains(b.env[name], "$PORT") || strings.Contains(b.env[name], "${PORT}") {
		b.env["http_port"] = cmp.Or(b.entry.Environment["http_port"], "$PORT") // not that of the Dockerfile
		return nil
	}
	upstream, err := url.Parse(b.env[name])
	if err != nil || upstream.Port() == "" {
		return nil // the local provider checks the setting
	}
	files, err := b.templateSources()
	if err != nil {
		return err
	}
	port := regexp.MustCompile(`\b` + upstream.Port() + `\b`)
	fixed := map[string][]byte{}
	for path, text := range files {
		if bytes.Contains(text, []byte("http_port")) {
			b.env["http_port"], b.env[name] = "$PORT", "http://127.0.0.1:$PORT"
			return os.WriteFile(path, []byte(nodeOnLoopback.Replace(string(text))), 0o600)
		}
		if port.Match(text) {
			fixed[path] = text
		}
	}
	if len(fixed) == 0 {
		return nil
	}
	reserved, err := fixedPortPool.Reserve()
	if err != nil {
		return err
	}
	defer reserved.Release() // a replica claims its upstream_url
	free := strconv.Itoa(reserved.Number)
	for path, text := range fixed {
		text = port.ReplaceAll(text, []byte(free))
		if err := os.WriteFile(path, []byte(fixedOnLoopback.Replace(string(text))), 0o600); err != nil {
			return err
		}
	}
	b.env[name] = "http://127.0.0.1:" + free
	b.entry.BuildPort = true
	return nil
}

// templateSources returns the files in the top directory of the build that may be source code.
func (b *builder) templateSources() (map[string][]byte, error) {
	entries, err := os.ReadDir(b.dir)
	if err != nil {
		return nil, err
	}
	files := map[string][]byte{}
	for _, entry := range entries {
		info, err := entry.Info()
		if err != nil {
			return nil, err
		}
		switch filepath.Ext(entry.Name()) {
		case "", ".md", ".yml", ".json", ".txt", ".mod", ".sum": // "": Dockerfile
			continue
		}
		if !info.Mode().IsRegular() || info.Size() > maxSourceSize {
			continue
		}
		path := filepath.Join(b.dir, entry.Name())
		files[path], err = os.ReadFile(path)
		if err != nil {
			return nil, err
		}
	}
	return files, nil
}
