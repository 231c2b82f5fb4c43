package stack

import (
	"regexp"
	"strings"
)

// dotenvTokenPattern matches an escape, $$, $NAME, ${NAME}, or the beginning of another form such as ${NAME:-default}.
var dotenvTokenPattern = regexp.MustCompile(`(?s)\\.|\$\$|\$([A-Za-z_]\w*)|\$\{([A-Za-z_]\w*)\}?`)

// expandDotenvValue replaces $NAME and ${NAME} if an earlier line has set NAME. Any other $ stays, because passwords
// contain it. What is inserted is not read again.
func (p *parser) expandDotenvValue(line int, name string, value dotenvValue, earlier map[string]string) string {
	if value.singleQuoted || isInlineScript(name, value.source) {
		return value.text
	}
	p.checkLiteralVariables(line, name, value.source, earlier)
	inserted := 0
	return dotenvTokenPattern.ReplaceAllStringFunc(value.source, func(token string) string {
		if token[0] == '\\' && value.doubleQuoted {
			return string(dotenvEscapes[token[1]])
		}
		parts := dotenvTokenPattern.FindStringSubmatch(token)
		variable := parts[1] + parts[2]
		replacement, isSet := earlier[variable]
		if !isSet || p.isReplicaPort(variable) {
			return token
		}
		inserted += len(replacement)
		switch {
		case parts[2] != "" && !strings.HasSuffix(token, "}"):
			p.fail(line, "%s: only $NAME and ${NAME} are replaced in a .env file: write out the value, or put it in single quotes if that text is meant", quoteForMessage(name))
		case inserted > MaxFileSize:
			p.fail(line, "%s: its variables make the value larger than 1 MiB", quoteForMessage(name))
		case p.countExpansion(len(replacement)):
			return replacement
		}
		return ""
	})
}
