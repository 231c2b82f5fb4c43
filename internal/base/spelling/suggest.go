package spelling

import "strings"

// This file finds the setting that a misspelled name was probably meant to be.

var separators = strings.NewReplacer("-", "", "_", "", ".", "")

// Suggest returns the known name that is most similar to name, or "" if none is similar
// enough. Case and separators (-_.) do not count. From 6 letters on, one typing error is
// allowed, and from 12 on two. In a shorter name, two neighbors may be swapped.
func Suggest(name string, known []string) string {
	name = separators.Replace(strings.ToLower(name))
	best, least := "", len(name)
	for _, candidate := range known {
		text := separators.Replace(strings.ToLower(candidate))
		allowed := min(2, max(len(name), len(text))/6)
		if allowed == 0 && sameLetters(name, text) {
			allowed = 1
		}
		if len(text)-len(name) > allowed || len(name)-len(text) > allowed {
			continue
		}
		if errors := editDistance(name, text); errors <= allowed && errors < least {
			best, least = candidate, errors
		}
	}
	return best
}

func sameLetters(a, b string) bool {
	return len(a) == len(b) && strings.Trim(a, b) == "" && strings.Trim(b, a) == ""
}

// maxNameLength is the maximum length of a known name without separators.
const maxNameLength = 63

// editDistance returns how many letters must be inserted, deleted, replaced or swapped
// with the next one to turn a into b.
func editDistance(a, b string) int {
	var rows [3][maxNameLength + 1]int
	before, previous, current := rows[0][:len(b)+1], rows[1][:len(b)+1], rows[2][:len(b)+1]
	for j := range previous {
		previous[j] = j
	}
	for i := 1; i <= len(a); i++ {
		current[0] = i
		for j := 1; j <= len(b); j++ {
			replaced := previous[j-1]
			if a[i-1] != b[j-1] {
				replaced++
			}
			current[j] = min(previous[j]+1, current[j-1]+1, replaced)
			if i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1] {
				current[j] = min(current[j], before[j-2]+1)
			}
		}
		before, previous, current = previous, current, before
	}
	return previous[len(b)]
}

// IsServiceLink reports whether the environment variable has the form of those that
// Kubernetes sets in every pod for each Service, such as WEIR_SERVICE_HOST.
func IsServiceLink(name string) bool {
	for _, suffix := range []string{"_SERVICE_HOST", "_SERVICE_PORT", "_PORT", "_PROTO", "_ADDR", "_TCP", "_UDP", "_SCTP"} {
		if strings.HasSuffix(name, suffix) {
			return true
		}
	}
	return strings.Contains(name, "_SERVICE_PORT_")
}
