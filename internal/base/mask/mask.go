// Package mask removes secrets from text that is logged.
package mask

import (
	"bytes"
	"slices"
	"strings"
)

// placeholder replaces a secret.
const placeholder = "…"

// Secrets returns text without the passwords of URLs, the IDs of results, and credentials after Bearer, and the values of
// flags, query parameters, JSON fields and variables whose names suggest a secret. It needs linear time, and allocates only if it finds one.
func Secrets(text string) (maskedText string) {
	var masked []byte
	done := 0 // masked has replaced text[:done]
	for i := 0; i < len(text); i++ {
		var from, to int
		switch text[i] {
		case '=', ' ':
			from, to = findSecretValue(text, i)
		case ':':
			from, to = findURLPassword(text, i)
			if from == to {
				from, to = findSecretJSONField(text, i)
			}
		case '@':
			from, to = findDSNPassword(text, i)
		case '-':
			from, to = findResultID(text, i)
		}
		if from < to && from >= done {
			masked = append(append(masked, text[done:from]...), placeholder...)
			done, i = to, max(i, to-1)
		}
	}
	if masked == nil {
		return text
	}
	return string(append(masked, text[done:]...))
}

// Command applies Secrets to a copy of the arguments. It knows where a value ends, even one with spaces.
func Command(args []string) (maskedArgs []string) {
	masked := slices.Clone(args)
	for i, arg := range args {
		name, value, _ := strings.Cut(arg, "=")
		switch {
		case i > 0 && strings.HasPrefix(args[i-1], "-") && isSecret(args[i-1]) && !strings.HasPrefix(arg, "--"):
			masked[i] = placeholder
		case value != "" && isSecret(name) && (i == 0 || args[i-1] != "-c"): // a script goes on after the value
			masked[i] = name + "=" + placeholder
		default:
			masked[i] = Secrets(arg)
		}
	}
	return masked
}

// Parts and endings of names, in lower case.
var (
	secretNameSubstrings = bytes.Fields([]byte("key token secret passw passphrase signature credential authorization"))
	secretSuffixes       = bytes.Fields([]byte("pass pwd sig jwt"))
	nonSecretSuffixes    = bytes.Fields([]byte("file path dir stdin tokens tokenizer keyword keywords"))
)

// isSecret reports whether name is a single name that suggests a secret.
func isSecret(name string) bool {
	if len(name) < len("key") || scanBackWhile(name, len(name), isNameByte) > 0 {
		return false
	}
	var buffer [64]byte
	lower := buffer[:copy(buffer[:], name[max(0, len(name)-len(buffer)):])]
	for i := range lower {
		lower[i] |= 'a' - 'A' // only letters are compared
	}
	has := func(part []byte) bool { return bytes.Contains(lower, part) }
	endsIn := func(ending []byte) bool { return bytes.HasSuffix(lower, ending) }
	return (slices.ContainsFunc(secretNameSubstrings, has) || slices.ContainsFunc(secretSuffixes, endsIn)) && !slices.ContainsFunc(nonSecretSuffixes, endsIn)
}

func isIDByte(c byte) bool { return 'a' <= c && c <= 'z' || '0' <= c && c <= '9' }

func isNameByte(c byte) bool {
	return isIDByte(c) || 'A' <= c && c <= 'Z' || c == '-' || c == '_' || c == '.' || c == '%' || c == '[' || c == ']'
}

// scanBackWhile returns where the run of bytes begins that ends before text[i].
func scanBackWhile(text string, i int, in func(byte) bool) int {
	for i > 0 && in(text[i-1]) {
		i--
	}
	return i
}

// valueTerminators are the bytes that end a value or a URL in a sentence.
const valueTerminators = " \t\r\n\""

// indexUnescaped returns the index of the first of ends from text[i] on that no backslash escapes, or len(text).
func indexUnescaped(text string, i int, ends string) int {
	for ; i < len(text) && strings.IndexByte(ends, text[i]) < 0; i++ {
		if text[i] == '\\' {
			i++
		}
	}
	return min(i, len(text))
}

// findSecretValue finds the value of NAME=VALUE or -NAME VALUE. text[i] follows the name.
func findSecretValue(text string, i int) (from, to int) {
	start, before := scanBackWhile(text, i, isNameByte), byte(' ')
	if start > 0 {
		before = text[start-1]
	}
	isFlag := text[start] == '-' && (before == ' ' || before == '"' || before == '\'')
	name := text[start:i]
	if text[i] == ' ' && (name == "Bearer" || name == "Basic" && strings.HasSuffix(text[:start], "uthorization: ")) {
		return i + 1, indexUnescaped(text, i+1, valueTerminators+`'\`)
	}
	if text[i] == ' ' && !isFlag || !isSecret(name) {
		return 0, 0
	}
	from = i + 1
	if text[i] == ' ' {
		from = len(text) - len(strings.TrimLeft(text[i:], " "))
	}
	switch value := text[from:]; {
	case value == "" || text[i] == ' ' && strings.HasPrefix(value, "--"):
		return 0, 0
	case before == '?' || before == '&':
		return from, indexUnescaped(text, from, valueTerminators+"&")
	case value[0] == '"' || value[0] == '\'':
		return from, indexUnescaped(text, min(indexUnescaped(text, from+1, value[:1])+1, len(text)), valueTerminators)
	}
	return from, indexUnescaped(text, from, valueTerminators)
}

// findURLPassword finds the password in ://USER:PASSWORD@ at text[i], or the token in ://TOKEN@. A password may
// have bytes that should be escaped, because errors repeat such URLs.
func findURLPassword(text string, i int) (from, to int) {
	rest, ok := strings.CutPrefix(text[i:], "://")
	if !ok {
		return 0, 0
	}
	from = len(text) - len(rest)
	rest, _, _ = strings.Cut(rest, "://")
	rest = rest[:indexUnescaped(rest, 0, valueTerminators)]
	authority := rest[:indexUnescaped(rest, 0, "/?#")]
	user, password, hasColon := strings.Cut(authority, ":")
	at := strings.LastIndexByte(authority, '@')
	if at < 0 && strings.Trim(password, "0123456789") != "" && !strings.HasPrefix(user, "[") { // no port follows the colon
		at = strings.LastIndexByte(rest, '@')
	}
	if hasColon && len(user) < at {
		return from + len(user) + 1, from + at
	}
	return from, from + at
}

// findSecretJSONField finds the string in "NAME": "VALUE" by the colon at text[i]. The quotes may be escaped, as in a quoted argument.
func findSecretJSONField(text string, i int) (from, to int) {
	name, ok := strings.CutSuffix(text[:i], `"`)
	if !ok {
		return 0, 0
	}
	name, escaped := strings.CutSuffix(name, `\`)
	quote := text[len(name):i]
	value, ok := strings.CutPrefix(strings.TrimLeft(text[i+1:], " "), quote)
	if !ok || !isSecret(name[scanBackWhile(name, len(name), isNameByte):]) {
		return 0, 0
	}
	from = len(text) - len(value)
	if !escaped {
		return from, indexUnescaped(text, from, `"`)
	}
	for to = from; to < len(text) && text[to] != '"' && !strings.HasPrefix(text[to:], quote); to++ {
		if strings.HasPrefix(text[to:], `\\`) { // an escape within the value, and the next byte, which may be escaped too
			to += 2
			if to < len(text) && text[to] == '\\' {
				to++
			}
		}
	}
	return from, min(to, len(text))
}

// schemesResemblingUsers look like a user, as in npm:left-pad@1.3.0.
var schemesResemblingUsers = []string{"acct", "jsr", "mailto", "npm", "sip", "xmpp"}

// findDSNPassword finds the password in USER:PASSWORD@ without a scheme by the @ at text[i], as in the addresses of MySQL.
func findDSNPassword(text string, i int) (from, to int) {
	const maxLength = 200 // keeps the time linear
	word := text[max(0, i-maxLength):i]
	word = word[strings.LastIndexAny(word, valueTerminators+"'")+1:]
	if j := strings.IndexByte(word, '='); j >= 0 && !strings.ContainsAny(word[:j], ":?&") { // a flag or variable, not a query
		word = word[j+1:]
	}
	user, password, _ := strings.Cut(word, ":")
	isImage := strings.HasPrefix(text[i:], "@sha256:")
	if user == "" || '0' <= user[0] && user[0] <= '9' || slices.Contains(schemesResemblingUsers, user) || scanBackWhile(user, len(user), isNameByte) > 0 || strings.HasPrefix(password, "//") || isImage {
		return 0, 0
	}
	rest := text[i:min(len(text), i+maxLength)] // the password may contain @
	return i - len(password), i + strings.LastIndexByte(rest[:indexUnescaped(rest, 0, valueTerminators+"'/")], '@')
}

// nonceLength is the length of the secret part of a queue.ID.
const nonceLength = 26

// findResultID finds the ID of a result by the hyphen at text[i]: that of its path, or its own.
func findResultID(text string, i int) (from, to int) {
	if strings.HasPrefix(text[i:], "-call/") && strings.HasSuffix(text[:i], "/async") {
		from = i + len("-call/")
		return from, indexUnescaped(text, from, valueTerminators+"/?&:,;")
	}
	from, to = scanBackWhile(text, i, isIDByte), i+1
	if i-from != nonceLength || strings.ContainsAny(text[from:i], "0189") { // base 32 has no such digits
		return 0, 0
	}
	for to < len(text) && isIDByte(text[to]) {
		to++
	}
	return from, to
}
