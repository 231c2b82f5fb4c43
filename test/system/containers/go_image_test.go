package containers_test

import (
	"path/filepath"
	"testing"
)

const goWithFiles = `package function

import ("fmt"; "net/http"; "os"; "time")

func Handle(w http.ResponseWriter, _ *http.Request) {
	page, _ := os.ReadFile("static/page.html")
	same, _ := os.ReadFile("function/static/page.html")
	zone, _ := time.LoadLocation("Europe/Berlin")
	fmt.Fprintf(w, "%s %s %s %v", page, same, zone, os.Mkdir(os.Getenv("HOME")+"/.cache", 0o700))
}
`

func TestGoImagesHaveStaticFilesAndTimeZones(t *testing.T) {
	useEmptyStore(t)
	run(t, "make", "image")
	for _, template := range []string{"golang-http", "golang-inproc"} {
		t.Run(template, func(t *testing.T) {
			context := contextWith(t, template, map[string]string{
				"handler.go": goWithFiles, "static/page.html": "page", ".netrc": indexNetrc, "static/.secrets/key": indexToken,
			})
			if template == "golang-inproc" {
				run(t, "sh", "-c", `mkdir "$0" && git ls-files -z --cached --others --exclude-standard | tar -c --null -T - --ignore-failed-read | tar -x -C "$0"`, filepath.Join(context, "weir"))
				run(t, "go", "mod", "edit", "-replace", "github.com/weir-run/weir=./weir", filepath.Join(context, "go.mod"))
				run(t, "cp", "go.sum", context) // the checksum database cannot be reached
			}
			buildOn(t, "scratch", context)
			wantNoToken(t)
			wantFunction(t, "page page Europe/Berlin <nil>")
		})
	}
}
