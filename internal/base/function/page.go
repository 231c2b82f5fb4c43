package function

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"
)

// PageAnnotation has the HTML that browsers get while the function starts or is paused.
const PageAnnotation = weirPrefix + "page"

// MaxPageSize is a quarter of what Kubernetes allows for all annotations, because kubectl apply stores an escaped copy in another one.
const MaxPageSize = 64 << 10

// fileNamePattern matches a value that names a page instead of being one.
var fileNamePattern = regexp.MustCompile(`(?i)^(\S+\.html?|https?://\S+)$`)

// CheckPage checks a value of weir/page. The text of an error can follow "expected".
func CheckPage(html string) error {
	switch {
	case len(html) > MaxPageSize:
		return fmt.Errorf("at most %d KiB of HTML, not %d bytes; link to large images instead of including them", MaxPageSize>>10, len(html))
	case !utf8.ValidString(html) || strings.ContainsRune(html, 0):
		return errors.New("HTML that is saved as UTF-8")
	case strings.TrimSpace(html) == "":
		return errors.New("HTML, but it is empty")
	case fileNamePattern.MatchString(strings.TrimSpace(html)):
		return errors.New("the HTML itself, not the name of a file; a stack file can name one in page_file")
	}
	return nil
}

func (p *parser) readPage(v rawValue) (expected string) {
	html := v.text
	for _, place := range sourcesByPrecedence {
		if place.name == v.place {
			html = place.of(p.src)[v.key] // with the space around it
		}
	}
	if err := CheckPage(html); err != nil {
		return err.Error()
	}
	p.Page = html
	p.StartingPage = true // unless weir/starting-page, which is read later, says otherwise
	return ""
}
