package function

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/weir-run/weir/internal/base/spelling"
)

// Limits of Kubernetes.
const (
	maxLabelValueLength = 63
	maxKeyPrefixLength  = 253
)

const labelValueRule = "at most 63 letters, digits, '-', '_' and '.', with a letter or digit at both ends"

// CheckLabel returns an error that says what to do if Kubernetes would reject a label.
func CheckLabel(key, text string) error {
	if !isQualifiedName(key) {
		return invalidKeyError("label", key)
	}
	if text == "" || isLabelValue(text) {
		return nil
	}
	advice := "move it to annotations, which may have any value"
	if slices.Contains(knownKeys(), key) {
		advice = "move it to annotations, where weir reads it too"
	}
	if same := suggestLabelValue(key, text); same != "" && !MeansKeys(key, text) {
		advice = fmt.Sprintf("write %q, or %s", same, advice)
	}
	return fmt.Errorf("label %s=%s: Kubernetes rejects it, because a label's value has %s; %s", key, quote(shownValue(key, text)), labelValueRule, advice)
}

// CheckAnnotationKey is CheckLabel for the key of an annotation.
func CheckAnnotationKey(key string) error {
	if !isQualifiedName(strings.ToLower(key)) {
		return invalidKeyError("annotation", key)
	}
	return nil
}

func invalidKeyError(kind, key string) error {
	advice := "rename it"
	if kind == "label" && CheckAnnotationKey(key) == nil {
		advice = "move it to annotations, whose keys may have capitals anywhere"
	}
	return fmt.Errorf("%s %s: Kubernetes rejects it, because a key has %s, after an optional lower-case prefix such as example.com/; %s",
		kind, quote(HideKeys(key)), labelValueRule, advice)
}

// suggestLabelValue returns a valid value of a label that means the same to weir as text, or "".
func suggestLabelValue(key, text string) string {
	same := strings.TrimSpace(text)
	if slices.Contains(knownKeys(), key) {
		if share, ok := spelling.ParseFraction(same); ok && strings.HasSuffix(key, "target-proportion") {
			same = strconv.FormatFloat(share, 'g', 10, 64)
		} else if want, ok := spelling.ParseDuration(same); ok {
			if got, _ := spelling.ParseDuration(stripInvisible(same)); got == want {
				same = stripInvisible(same)
			}
		}
	}
	if !isLabelValue(same) {
		return ""
	}
	return same
}

func isQualifiedName(key string) bool {
	prefix, name, found := strings.Cut(key, "/")
	if !found {
		return isLabelValue(key)
	}
	for part := range strings.SplitSeq(prefix, ".") {
		if part == "" || part[0] == '-' || part[len(part)-1] == '-' || strings.Trim(part, "abcdefghijklmnopqrstuvwxyz0123456789-") != "" {
			return false
		}
	}
	return len(prefix) <= maxKeyPrefixLength && isLabelValue(name)
}

func isLabelValue(s string) bool {
	for i := range len(s) {
		c := s[i]
		inner := i > 0 && i < len(s)-1
		if !('a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || inner && (c == '-' || c == '_' || c == '.')) {
			return false
		}
	}
	return s != "" && len(s) <= maxLabelValueLength
}
