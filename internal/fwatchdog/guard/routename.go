package guard

import (
	"net/http"
	"net/url"
	"path"
	"strings"
)

// routeName is the beginning of a path without its IDs, and whether the method writes.
type routeName struct {
	prefix            string    // such as /api/v1, which says nothing about the work
	parts             [3]string // the next segments
	extension         string    // of a file, such as .pdf
	writes, preflight bool
}

const (
	// wildcardSegment stands for an ID or the name of a file.
	wildcardSegment = "*"
	// maxSegmentLength is the length of the longest segment that may be a word.
	maxSegmentLength = 32
	maxExtension     = len(".html")
)

// routeNameOf does not allocate: the result refers to the memory of r.Path.
func routeNameOf(r Request) routeName {
	if r.Method == http.MethodOptions { // a browser's preflight says nothing about the request that follows
		return routeName{parts: [3]string{wildcardSegment}, preflight: true}
	}
	name, n, end := routeName{writes: r.isWrite()}, 0, -1
	for part := range strings.SplitSeq(r.Path, "/") {
		end += 1 + len(part)
		switch {
		case part == "":
			continue
		case n == 0 && end <= maxSegmentLength && (part == "api" || len(part) == 2 && part[0] == 'v' && isDigit(part[1])):
			name.prefix = r.Path[:end]
			continue
		case !isStaticSegment(strings.TrimSuffix(part, ".php")):
			if ext := path.Ext(part); len(ext) <= maxExtension && isStaticSegment(strings.TrimPrefix(ext, ".")) {
				name.extension = ext
			}
			part = wildcardSegment
		}
		name.parts[n], n = part, n+1
		if n == len(name.parts) {
			break
		}
	}
	return name
}

// isStaticSegment reports whether a path segment looks like a word, and not like an ID or a file name. A word may have
// one digit in its middle, as in html2pdf.
func isStaticSegment(part string) bool {
	if len(part) > maxSegmentLength {
		return false
	}
	hasDigit := false
	for i := range len(part) {
		digit := isDigit(part[i])
		if part[i] == '.' || digit && (hasDigit || i == 0 || i == len(part)-1) {
			return false
		}
		hasDigit = hasDigit || digit
	}
	return true
}

func isDigit(c byte) bool { return '0' <= c && c <= '9' }

// resembles reports whether two paths may differ only by a name that looks like a word, as /thumb/cat and /thumb/dog do.
func (n *routeName) resembles(other *routeName) bool {
	for i, part := range n.parts {
		if part == other.parts[i] && (i == 0 || part != "" && part != wildcardSegment) {
			return n.writes == other.writes && n.preflight == other.preflight
		}
	}
	return false
}

// firstSegment returns the name with only its first segment.
func (n routeName) firstSegment() routeName {
	clear(n.parts[1:])
	return n
}

func (n routeName) clone() routeName {
	n.prefix, n.extension = strings.Clone(n.prefix), strings.Clone(n.extension)
	for i, part := range n.parts {
		n.parts[i] = strings.Clone(part)
	}
	return n
}

// String returns a path that is safe to log.
func (n routeName) String() string {
	for i, part := range n.parts {
		if part != wildcardSegment {
			n.parts[i] = url.PathEscape(part)
		}
	}
	return n.prefix + "/" + strings.TrimRight(strings.Join(n.parts[:], "/"), "/") + url.PathEscape(n.extension)
}
