package report

import (
	"strings"
	"testing"
	"unicode/utf8"
)

func TestExcerptIsShortAndMasked(t *testing.T) {
	got := excerpt("pip install:\r\n\n  https://me:hunter2@example.test\n"+strings.Repeat("ä", 1<<16)+"\nAPI_TOKEN=hunter2\nthe cause\n", maxDetailsLength)
	if !strings.HasPrefix(got, "pip install: | https://me:") || !strings.HasSuffix(got, " | the cause") || strings.Contains(got, "hunter2") ||
		!utf8.ValidString(got) || utf8.RuneCountInString(got) > maxDetailsLength+len(" … ") {
		t.Errorf("got %.1000q", got)
	}
}
