package function

import (
	"net/url"
	"slices"
	"strings"
)

const (
	defaultVisibilityKey = "SlimFaas/DefaultVisibility"
	pathVisibilityKey    = "SlimFaas/PathsStartWithVisibility"
)

// Visibility says which paths of a function are private, and so closed to strangers. Its zero value has none.
type Visibility struct {
	// PrivateByDefault applies to the paths that no rule matches.
	PrivateByDefault bool
	// rules are in the order of the annotation. As in SlimFaas, the first one that matches applies, and case does not matter.
	rules []pathRule
}

// pathRule is for the paths that begin with a prefix.
//
// Servers read a path in different ways. So a private rule matches every spelling, and its prefix is a result of plainPath.
// A public rule matches only the usual spelling, and its prefix is escaped and in lower case.
type pathRule struct {
	prefix    string
	isPrivate bool
}

// HasPrivatePaths reports whether any path may be private.
func (v *Visibility) HasPrivatePaths() bool { return v.PrivateByDefault || v.hasRule(true) }

// isAllPrivate reports whether no path is public.
func (v *Visibility) isAllPrivate() bool { return v.PrivateByDefault && !v.hasRule(false) }

func (v *Visibility) hasRule(isPrivate bool) bool {
	return slices.ContainsFunc(v.rules, func(r pathRule) bool { return r.isPrivate == isPrivate })
}

// isPrivate reports whether a server may take a raw path and query for a private one.
func (v *Visibility) isPrivate(target string) bool {
	if !v.HasPrivatePaths() {
		return false
	}
	path, _, _ := strings.Cut(target, "?")
	path = "/" + strings.TrimPrefix(strings.ToLower(path), "/")
	plain := plainPath(path)
	if strings.Contains(plain, "/../") { // where it leads depends on the server
		return true
	}
	for _, rule := range v.rules {
		switch {
		case rule.isPrivate && strings.HasPrefix(plain, rule.prefix):
			return true
		case rule.isPrivate && strings.HasPrefix(afterHost(path), rule.prefix):
			return true
		case !rule.isPrivate && strings.HasPrefix(path, rule.prefix):
			return false
		}
	}
	return v.PrivateByDefault
}

// afterHost returns the plainPath of /PATH in //HOST/PATH, as a parser of URLs would read it, and "" for other paths.
func afterHost(path string) string {
	path = strings.ReplaceAll(path, `\`, "/")
	if !strings.HasPrefix(path, "//") {
		return ""
	}
	_, rest, _ := strings.Cut(strings.TrimLeft(path, "/"), "/")
	return plainPath(rest)
}

// IsVisibilityKey reports whether a label or annotation can make a function or its paths private.
func IsVisibilityKey(key string) bool { return key == defaultVisibilityKey || key == pathVisibilityKey }

func (p *parser) readVisibility() {
	visibility := &p.Access.Visibility
	if v, found := p.findValue(defaultVisibilityKey, systemSlimFaas); found {
		visibility.PrivateByDefault = p.meansPrivate(v, v.text)
	}
	paths, _ := p.findValue(pathVisibilityKey, systemSlimFaas)
	for item := range strings.SplitSeq(paths.text, ",") {
		item = strings.TrimSpace(item)
		word, prefix, hasWord := strings.Cut(item, ":")
		switch {
		case item == "":
		case hasWord && !strings.Contains(word, "/"):
			visibility.rules = append(visibility.rules, newPathRule(prefix, p.meansPrivate(paths, word)))
		default:
			visibility.rules = append(visibility.rules, newPathRule(item, visibility.PrivateByDefault))
		}
	}
	if !visibility.HasPrivatePaths() {
		*visibility = Visibility{}
	}
}

// meansPrivate reads a word in v. A mistake counts as Private, so that it publishes nothing.
func (p *parser) meansPrivate(v rawValue, word string) bool {
	switch strings.ToLower(strings.TrimSpace(word)) {
	case "public":
		return false
	case "private":
		return true
	}
	p.reject(v, "Public or Private")
	p.invalid[len(p.invalid)-1].consequence = "the invalid word counts as Private"
	return true
}

func newPathRule(prefix string, isPrivate bool) pathRule {
	prefix = "/" + strings.TrimPrefix(strings.TrimSpace(prefix), "/")
	if !isPrivate {
		escaped := (&url.URL{Path: prefix}).EscapedPath()
		return pathRule{prefix: strings.ToLower(escaped)}
	}
	plain := plainPath(prefix)
	if !strings.HasSuffix(prefix, "/") { // /admin also matches /administration
		plain = strings.TrimSuffix(plain, "/")
	}
	return pathRule{prefix: plain, isPrivate: true}
}
