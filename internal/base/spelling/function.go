package spelling

import "strings"

// SuggestFunctionNames returns the names of functions that a user may have meant: those that name is the beginning
// of, or else those with the fewest typing errors. Names are short, so one error is always allowed.
func SuggestFunctionNames(name string, known []string) (meant []string) {
	name = strings.ToLower(name)
	least := 1 + min(1, len(name)/6)
	short, _, _ := strings.Cut(name, ".")
	for _, candidate := range known {
		candidateShort, _, _ := strings.Cut(candidate, ".")
		if short == "" || len(candidateShort) > maxNameLength {
			continue
		}
		errors := editDistance(short, candidateShort)
		if strings.HasPrefix(candidate, name) {
			errors = 0
		}
		if errors < least {
			meant, least = nil, errors
		}
		if errors == least {
			meant = append(meant, candidate)
		}
	}
	return meant
}
