package function

import (
	"strings"
	"testing"
)

func TestOwnPage(t *testing.T) {
	parse := func(html, startingPage string) (Spec, []InvalidSetting) {
		spec, _, invalid := Parse(SpecSources{Annotations: map[string]string{"weir/function": "true", PageAnnotation: html, "weir/starting-page": startingPage}})
		return spec, invalid
	}
	const html = "\n<h1>Gleich zurück</h1>\r\n"
	if spec, invalid := parse(html, ""); spec.Page != html || !spec.StartingPage || invalid != nil {
		t.Errorf("page %q, starting page %v, invalid %v", spec.Page, spec.StartingPage, invalid)
	}
	if spec, _ := parse(html, "false"); spec.Page != html || spec.StartingPage {
		t.Errorf("only for a pause: page %q, starting page %v", spec.Page, spec.StartingPage)
	}
	for bad, advice := range map[string]string{
		strings.Repeat("x", MaxPageSize+1): "at most 64 KiB", "./waiting.html": "not the name of a file",
		"https://example.test/wait": "the HTML itself", "zur\xfcck": "UTF-8",
	} {
		if spec, invalid := parse(bad, ""); spec.Page != "" || spec.StartingPage || len(invalid) != 1 || !strings.Contains(invalid[0].Expected, advice) {
			t.Errorf("%.20q: invalid %v, want %q", bad, invalid, advice)
		}
	}
}
