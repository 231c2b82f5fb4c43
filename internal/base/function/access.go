package function

import (
	"crypto/sha256"
	"encoding/hex"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/weir-run/weir/internal/base/spelling"
)

// KeysAnnotation lists the hashes of a function's keys.
const KeysAnnotation = weirPrefix + "keys"

const (
	keyHashPrefix = "sha256:"
	// HiddenValue stands for a text that may be a key.
	HiddenValue = "(hidden)"
)

// KeysBypassedText is the warning for a function with weir/keys and weir/service.
const KeysBypassedText = "Callers of the function's own Service reach and wake it without a key. Set weir/service to none, and add the NetworkPolicy of docs/guides/keys.md."

// HashKey returns a key as it is written in weir/keys.
func HashKey(key string) string {
	sum := sha256.Sum256([]byte(key))
	return keyHashPrefix + hex.EncodeToString(sum[:])
}

// Caller has the results of HashKey for the keys in a request, and CallerWithPassword if it has weir's password.
type Caller []string

// CallerWithPassword may use every function.
const CallerWithPassword = "password"

// Access says who may call, wake and list a function. Its zero value admits everybody.
type Access struct {
	NeedsKey bool
	Hashes   []string
	// HasMistake is true if weir/keys is invalid or misspelled.
	HasMistake bool
}

// Admits compares hashes, so its duration reveals no key.
func (a *Access) Admits(c Caller) bool {
	return !a.NeedsKey || slices.ContainsFunc(c, func(hash string) bool { return hash == CallerWithPassword || slices.Contains(a.Hashes, hash) })
}

const expectedKeys = `none, or hashes separated by commas, each as sha256: and 64 hex digits; "weir key" prints a key and its hash`

// parseKeyHashes returns the valid hashes even if another one is invalid, so that a mistake in a rotation locks nobody out.
func parseKeyHashes(text string) (hashes []string, valid bool) {
	items := strings.Fields(strings.ReplaceAll(strings.ToLower(text), ",", " "))
	for _, item := range items {
		digits, ok := strings.CutPrefix(item, keyHashPrefix)
		// The hash of an empty key is refused, because it comes from a variable that was not set.
		if sum, err := hex.DecodeString(digits); ok && err == nil && len(sum) == sha256.Size && item != HashKey("") && item != HashKey("\n") {
			hashes = append(hashes, item)
		}
	}
	return hashes, len(items) > 0 && len(hashes) == len(items) || slices.Equal(items, []string{"none"})
}

func (p *parser) readKeys(v rawValue) (expected string) {
	p.Access.Hashes, _ = parseKeyHashes(v.text) // requireKeysIfMeant reports mistakes
	return ""
}

// requireKeysIfMeant makes weir/keys the one setting without a default: an empty, invalid or misspelled one closes the function.
func (p *parser) requireKeysIfMeant() {
	for _, place := range sourcesByPrecedence {
		all := place.of(p.src)
		for _, name := range slices.Sorted(maps.Keys(all)) {
			v := rawValue{name, all[name], place.name, systemWeir}
			if name == KeysAnnotation {
				if _, valid := parseKeyHashes(v.text); !valid {
					p.reject(v, expectedKeys)
				}
			} else if MeansKeys(name, v.text) {
				p.reject(v, "the key "+KeysAnnotation+", with its value in quotes")
			}
		}
	}
	p.Access.HasMistake = slices.ContainsFunc(p.invalid, InvalidSetting.IsAboutKeys)
	p.Access.NeedsKey = p.Access.HasMistake || p.src.has(KeysAnnotation)
}

// KeyPrefix begins the keys that weir makes, so that they can be recognized.
const KeyPrefix = "weir_"

var (
	keyOrHash = regexp.MustCompile(KeyPrefix + `[A-Z2-7]{26}|` + keyHashPrefix + `[0-9a-fA-F]{64}`)
	// looseKeysName matches names that are taken for weir/keys only if their value has a key or a hash.
	looseKeysName = regexp.MustCompile(`(?i)^(keys|(w(ei|ie)r[a-z.]*[/.]|com\.openfaas\.)(keys?|kyes?|auth|tokens?|hash|hashes))$`)
	// keysWithValue matches a text that YAML has not split into name and value, as without a space after the colon.
	keysWithValue = regexp.MustCompile(`(?is)(weir/[a-z-]*keys?[:= ]).+`)
)

// MeansKeys reports whether a label or annotation is weir/keys, or a mistake for it. In {weir/keys: A,B}, B is a name.
func MeansKeys(name, text string) bool {
	return keyForAlias(name) == KeysAnnotation || spelling.Suggest(stripInvisible(name), []string{KeysAnnotation}) != "" ||
		HideKeys(name) != name || looseKeysName.MatchString(name) && keyOrHash.MatchString(text)
}

// HideKeys returns a text for a message, without what is recognizably a key or the value of weir/keys.
func HideKeys(text string) string {
	text = keysWithValue.ReplaceAllString(text, "${1}"+HiddenValue)
	if at := keyOrHash.FindStringIndex(text); at != nil && (at[0] == 0 || text[at[0]] == KeyPrefix[0]) { // not the digest of an image
		return text[:at[0]] + HiddenValue
	}
	return text
}

// shownValue returns the value of a label or annotation, unless it may be a key that was pasted in place of its hash.
func shownValue(name, text string) string {
	if MeansKeys(name, text) {
		return HiddenValue
	}
	return text
}

// IsAboutKeys reports whether the setting is a mistake in weir/keys.
func (s InvalidSetting) IsAboutKeys() bool { return s.aboutKeys }

// WithoutKeys returns labels or annotations whose invalid weir/keys is hidden. Valid hashes stay, because a client may
// deploy what it has read.
func WithoutKeys(all map[string]string) map[string]string {
	shown := maps.Clone(all)
	for name, text := range all {
		if _, valid := parseKeyHashes(text); !valid {
			delete(shown, name)
			shown[HideKeys(name)] = shownValue(name, text)
		}
	}
	return shown
}

// Consequence says what weir does in place of the setting. It begins with "the".
func (s InvalidSetting) Consequence() string {
	if s.IsAboutKeys() {
		return "the function is closed to all without a valid key or weir's password"
	}
	return "the default is used"
}
