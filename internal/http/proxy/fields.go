package proxy

import (
	"net/http"
	"slices"

	"github.com/weir-run/weir/internal/http/http1"
)

// field is a header line; its name is in canonical form.
type field struct{ name, value string }

// Fields replace those of a message that have the same name. For so few, a list is cheaper than a map.
type Fields []field

// Set replaces the field with a valid, canonical name. An empty value removes it from the message.
func (fs *Fields) Set(name, value string) {
	if i := fs.index(name); i >= 0 {
		(*fs)[i].value = value
		return
	}
	*fs = append(*fs, field{name, value})
}

func (fs *Fields) index(name string) int {
	return slices.IndexFunc(*fs, func(f field) bool { return f.name == name })
}

// ApplyTo makes the replacements in a header.
func (fs *Fields) ApplyTo(h http.Header) {
	for _, f := range *fs {
		if f.value == "" {
			delete(h, f.name)
		} else {
			h[f.name] = []string{f.value}
		}
	}
}

// valid reports whether every value can be sent.
func (fs *Fields) valid() bool {
	return !slices.ContainsFunc(*fs, func(f field) bool { return !http1.ValidValue(f.value) })
}

// cleared returns the memory of fs without its content.
func (fs *Fields) cleared() Fields {
	clear(*fs)
	return (*fs)[:0]
}
