package function

import (
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/weir-run/weir/internal/base/spelling"
)

const (
	// KeysAnnotation lists the hashes of the keys of a function's callers.
	KeysAnnotation = weirPrefix + "keys"
	// OwnerKeysAnnotation lists those of its owners, who may also manage it. It closes the function to nobody.
	OwnerKeysAnnotation = weirPrefix + "owner-keys"
)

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

// Caller has the results of HashKey for the keys in a request, and the two constants below if they apply.
type Caller []string

const (
	// CallerWithPassword has weir's password, and may use every function.
	CallerWithPassword = "password"
	// CallerIsStranger is the verdict of gateway.Identify. Calls are stored with it. It marks strangers and not the others, so
	// that a stored call without a Caller keeps its callback.
	CallerIsStranger = "stranger"
)

// HasPassword reports whether c has CallerWithPassword.
func (c Caller) HasPassword() bool { return slices.Contains(c, CallerWithPassword) }

// IsStranger reports whether c has CallerIsStranger.
func (c Caller) IsStranger() bool { return slices.Contains(c, CallerIsStranger) }

// HasCredentials reports whether c has sent a password, or anything that may be a key.
func (c Caller) HasCredentials() bool {
	return slices.ContainsFunc(c, func(item string) bool { return item != CallerIsStranger })
}

// Access says who may call, wake and list a function, and who owns it. Its zero value admits everybody, and has no owner.
type Access struct {
	NeedsKey bool
	Hashes   []string
	// HasMistake is true if weir/keys is invalid or misspelled.
	HasMistake bool

	// OwnerHashes and HasOwnerMistake are the same for weir/owner-keys.
	OwnerHashes     []string
	HasOwnerMistake bool

	Visibility Visibility
}

// IsRestricted reports whether any request may be refused.
func (a *Access) IsRestricted() bool { return a.NeedsKey || a.Visibility.HasPrivatePaths() }

// Admits reports whether weir/keys lets a caller in.
func (a *Access) Admits(c Caller) bool { return !a.NeedsKey || a.Knows(c) }

// Knows reports whether a caller has weir's password or a key of the function. It compares hashes, so its duration reveals no key.
func (a *Access) Knows(c Caller) bool { return c.HasPassword() || slices.ContainsFunc(c, a.Lists) }

// HidesPath reports whether a raw path and query is private, and the caller a stranger to the function.
func (a *Access) HidesPath(c Caller, target string) bool {
	return c.IsStranger() && !a.Knows(c) && a.Visibility.isPrivate(target)
}

// HidesFunction reports whether HidesPath is true for all paths. The caller then may not list or wake the function either.
func (a *Access) HidesFunction(c Caller) bool {
	return c.IsStranger() && !a.Knows(c) && a.Visibility.isAllPrivate()
}

// Lists reports whether a key is that of a caller or an owner.
func (a *Access) Lists(hash string) bool { return slices.Contains(a.Hashes, hash) || a.IsOwner(hash) }

// IsOwner reports whether a key is that of an owner.
func (a *Access) IsOwner(hash string) bool { return slices.Contains(a.OwnerHashes, hash) }

// KeyIn returns the key in a value of Authorization or X-Api-Key: a password, a bearer token, or else the whole value.
func KeyIn(value string) string {
	value = strings.TrimSpace(value)
	end := strings.IndexAny(value, " \t")
	if end < 0 {
		return value
	}
	scheme, token := value[:end], strings.TrimSpace(value[end:])
	switch strings.ToLower(scheme) {
	case "bearer":
		return token
	case "basic":
		login, _ := base64.StdEncoding.DecodeString(token) // without a password, the key is empty, and no function lists that
		_, password, _ := strings.Cut(string(login), ":")
		return strings.TrimSpace(password)
	}
	return value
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
	p.Access.Hashes, _ = parseKeyHashes(v.text) // checkKeys reports mistakes
	return ""
}

func (p *parser) readOwnerKeys(v rawValue) (expected string) {
	p.Access.OwnerHashes, _ = parseKeyHashes(v.text) // checkKeys reports mistakes
	return ""
}

// checkKeys reports each weir/keys and weir/owner-keys that is empty, invalid or misspelled. Such a weir/keys closes the
// function, which makes it the one setting without a default.
func (p *parser) checkKeys() {
	for _, place := range sourcesByPrecedence {
		all := place.of(p.src)
		for _, name := range slices.Sorted(maps.Keys(all)) {
			v := rawValue{name, all[name], place.name, systemWeir}
			if meant := KeysAnnotationFor(name, v.text); meant != "" && meant == name {
				if _, valid := parseKeyHashes(v.text); !valid {
					p.reject(v, expectedKeys)
				}
			} else if meant != "" {
				p.reject(v, "the key "+meant+", with its value in quotes")
			}
		}
	}
	hasMistakeIn := func(annotation string) bool {
		return slices.ContainsFunc(p.invalid, func(s InvalidSetting) bool { return s.keysAnnotation == annotation })
	}
	p.Access.HasMistake = hasMistakeIn(KeysAnnotation)
	p.Access.HasOwnerMistake = hasMistakeIn(OwnerKeysAnnotation)
	p.Access.NeedsKey = p.Access.HasMistake || p.src.has(KeysAnnotation)
}

// KeyPrefix begins the keys that weir makes, so that they can be recognized.
const KeyPrefix = "weir_"

var (
	keyOrHash = regexp.MustCompile(KeyPrefix + `[A-Z2-7]{26}|` + keyHashPrefix + `[0-9a-fA-F]{64}`)
	// looseKeysName matches names that are taken for weir/keys only if their value has a key or a hash.
	looseKeysName = regexp.MustCompile(`(?i)^(keys|(w(ei|ie)r[a-z.]*[/.]|com\.openfaas\.)(keys?|kyes?|auth|tokens?|hash|hashes))$`)
	// looseOwnerKeysName is the same for weir/owner-keys.
	looseOwnerKeysName = regexp.MustCompile(`(?i)^(owner[_-]?keys?|(w(ei|ie)r[a-z.]*[/.]|com\.openfaas\.)(owner|admin|team)[a-z_-]*)$`)
	// looseWeirPrefix matches names that are meant for weir.
	looseWeirPrefix = regexp.MustCompile(`(?i)^w(ei|ie)r`)
	// keysWithValue matches a text that YAML has not split into name and value, as without a space after the colon.
	keysWithValue = regexp.MustCompile(`(?is)(weir/[a-z-]*keys?[:= ]).+`)
)

// KeysAnnotationFor returns weir/keys or weir/owner-keys if a label or annotation is that, or a mistake for it, and otherwise "".
// In {weir/owner-keys: A,B}, B is a name. It does not say where it belongs, so it counts as weir/keys, which closes the function.
func KeysAnnotationFor(name, text string) string {
	if meant := spelling.Suggest(stripInvisible(name), []string{KeysAnnotation, OwnerKeysAnnotation}); meant != "" {
		// The long name of weir/owner-keys allows two typing errors, so it also resembles web/owner-keys.
		isOfOtherTool := meant == OwnerKeysAnnotation && !looseWeirPrefix.MatchString(stripInvisible(name))
		if isOfOtherTool && !keyOrHash.MatchString(text) {
			return ""
		}
		return meant
	}
	nameHasValue := HideKeys(name) != name
	switch {
	case nameHasValue && strings.HasPrefix(strings.ToLower(name), weirPrefix+"owner"):
		return OwnerKeysAnnotation
	case nameHasValue, keyForAlias(name) == KeysAnnotation:
		return KeysAnnotation
	case looseKeysName.MatchString(name) && keyOrHash.MatchString(text):
		return KeysAnnotation
	case looseOwnerKeysName.MatchString(name) && keyOrHash.MatchString(text):
		return OwnerKeysAnnotation
	}
	return ""
}

// MeansKeys reports whether a label or annotation is one with keys, or a mistake for one.
func MeansKeys(name, text string) bool { return KeysAnnotationFor(name, text) != "" }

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

// IsAboutKeys reports whether the setting is a mistake in weir/keys or weir/owner-keys.
func (s InvalidSetting) IsAboutKeys() bool { return s.keysAnnotation != "" }

// WithoutKeys returns labels or annotations whose invalid keys are hidden. Valid hashes stay, because a client may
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
	switch s.keysAnnotation {
	case KeysAnnotation:
		return "the function is closed to all without a valid key or weir's password"
	case OwnerKeysAnnotation:
		return "the function can be managed only with a valid owner's key or weir's password"
	}
	return cmp.Or(s.consequence, "the default is used")
}
