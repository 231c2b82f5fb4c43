package proxy

import (
	"net/http"
	"slices"

	"github.com/weir-run/weir/internal/http/http1"
)

// headerField is a header line; its name is in canonical form.
type headerField struct{ name, value string }

// HeaderOverrides replace those of a message that have the same name. For so few, a list is cheaper than a map.
type HeaderOverrides []headerField

// Set replaces the field with a valid, canonical name. An empty value removes it from the message.
func (fs *HeaderOverrides) Set(name, value string) {
	if i := fs.index(name); i >= 0 {
		(*fs)[i].value = value
		return
	}
	*fs = append(*fs, headerField{name, value})
}

func (fs *HeaderOverrides) index(name string) int {
	return slices.IndexFunc(*fs, func(f headerField) bool { return f.name == name })
}

// ApplyTo makes the replacements in a header.
func (fs *HeaderOverrides) ApplyTo(h http.Header) {
	for _, f := range *fs {
		if f.value == "" {
			delete(h, f.name)
		} else {
			h[f.name] = []string{f.value}
		}
	}
}

// valid reports whether every value can be sent.
func (fs *HeaderOverrides) valid() bool {
	return !slices.ContainsFunc(*fs, func(f headerField) bool { return !http1.ValidValue(f.value) })
}

// emptiedForReuse returns the memory of fs without its content.
func (fs *HeaderOverrides) emptiedForReuse() HeaderOverrides {
	clear(*fs)
	return (*fs)[:0]
}
