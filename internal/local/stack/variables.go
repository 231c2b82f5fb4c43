package stack

import (
	"regexp"
	"slices"
	"strings"

	"github.com/drone/envsubst"
	"go.yaml.in/yaml/v3"
)

// maxNestedVariables limits the variables inside of one variable, such as ${A:-${B}}.
const maxNestedVariables = 8

var (
	variableName = regexp.MustCompile(`^\w+$`)
	// variableParts matches the name of a variable and the operator after it.
	variableParts = regexp.MustCompile(`^\$\{#?(\w*)(:[-=?+]|=)?`)
	// replaceAllOperatorPattern matches the operator that can multiply the size of a value.
	replaceAllOperatorPattern = regexp.MustCompile(`\$\{[^{}/:]+//`)
	// quotedDefault matches a value such as ${A:-"b"}. In faas-cli these quotes are those of YAML.
	quotedDefault = regexp.MustCompile(`^(\$\{\w+:[-=])(?:"([^"]*)"|'([^']*)')\}$`)
	// inlineScriptPattern matches a command up to a script that it contains, such as sh -c. The option must be
	// the interpreter's own: that of python3 app.py -c FILE is not.
	inlineScriptPattern = regexp.MustCompile(strings.Join([]string{
		interpreterPattern(`[a-z]{0,2}sh`, `[-+][a-z]*[oO]`, `-[a-z]*c[a-z]*`),
		interpreterPattern(`python[\d.]*`, `-[WX]`, `-[a-zA-Z]*c`),
		interpreterPattern(`node`, `-[rC]`, `-e|-p|-pe|--eval|--print`),
		interpreterPattern(`perl|ruby`, `-[CEIr]`, `-\w*[eE]`),
		interpreterPattern(`php`, `-[cd]`, `-r`),
	}, "|"))
	// assignmentPattern matches where a script sets variables.
	assignmentPattern = regexp.MustCompile(`\b(\w+)=|\b(?:for|read|const|let|var|my)\b([\w \t$(-]*)`)
	wordPattern       = regexp.MustCompile(`\w+`)
)

// interpreterPattern returns a pattern for a program with its options, up to the one for a script. Long
// options and those that match withValue may have a value in the next word.
func interpreterPattern(program, withValue, script string) string {
	return `(?:^|[^\w.])(?:` + program + `)["']?\s+(?:(?:` + withValue + `|--[\w-]+)\s+\S+\s+|["']?[-+]\S+\s+)*?["']?(?:` + script + `)["']?\s`
}

// isCommandKey reports whether the key with this path has the command of a handler.
func isCommandKey(path string) bool {
	path = strings.ToLower(path)
	return strings.HasSuffix(path, "fprocess") || strings.HasSuffix(path, "function_process")
}

func isInlineScript(name, value string) bool {
	return isCommandKey(name) && inlineScriptPattern.MatchString(value)
}

// leadingVariableLength returns the length of the ${…} with which text begins, or 0 if it is not closed.
func leadingVariableLength(text string) int {
	depth, nested := 0, 0
	for i := 0; i < len(text) && nested <= maxNestedVariables; i++ {
		if strings.HasPrefix(text[i:], "${") {
			depth++
			nested++
		} else if text[i] == '}' {
			depth--
			if depth == 0 {
				return i + 1
			}
		}
	}
	return 0
}

// expandVariables replaces the variables in the text of e. What it inserts is not read again.
func (p *parser) expandVariables(text string, e entry) string {
	if p.inEnvironmentFile || !strings.Contains(text, "$") { // faas-cli does not replace them there
		return text
	}
	script := len(text)
	assigned := map[string]bool{}
	if start := inlineScriptPattern.FindStringIndex(text); start != nil && isCommandKey(e.path) {
		script = start[1]
		for _, match := range assignmentPattern.FindAllStringSubmatch(text, -1) {
			for _, name := range wordPattern.FindAllString(match[1]+match[2], -1) {
				assigned[name] = true
			}
		}
	}
	var out strings.Builder
	for i := 0; i < len(text); {
		rest, length := text[i:], 1
		switch {
		case strings.HasPrefix(rest, "$${"), strings.HasPrefix(rest, "$$") && p.Cluster:
			out.WriteByte('$')
			length = 2
		case strings.HasPrefix(rest, "$$"):
			if i < script && !p.unused {
				p.warn(e.line, "%s: $$ stays as it is here, but weir generate and faas-cli turn it into $", quoteForMessage(e.path))
			}
			out.WriteString("$$")
			length = 2
		case strings.HasPrefix(rest, "${") && leadingVariableLength(rest) > 0:
			length = leadingVariableLength(rest)
			value := rest[:length]
			if i < script || !p.isScriptVariable(value, assigned) {
				value = p.evaluateVariable(value, e)
			}
			if !p.countExpansion(len(value)) {
				return ""
			}
			out.WriteString(value)
		default:
			out.WriteByte(rest[0])
		}
		i += length
	}
	return out.String()
}

// isScriptVariable reports whether a variable in a script is left to the script's interpreter: weir has no
// value for it, or the handler has its own.
func (p *parser) isScriptVariable(variable string, assigned map[string]bool) bool {
	parts := variableParts.FindStringSubmatch(variable)
	name, operator := parts[1], parts[2]
	_, isSet := p.lookupVariable(name)
	switch {
	case p.Cluster && isSet: // as in faas-cli
		return false
	case assigned[name], p.handlerVariables[name], strings.HasPrefix(name, "Http_"), strings.Trim(name, "0123456789") == "":
		return true
	case !p.Cluster && slices.Contains([]string{"PORT", "TMPDIR", "PWD", "OLDPWD", "HOME", "PATH", "port", "metrics_port"}, name):
		return true
	}
	return !isSet && (operator != ":-" || strings.Count(variable, "$") > 1 && !p.Cluster)
}

// isReplicaPort reports whether a variable is replaced only when a replica starts.
func (p *parser) isReplicaPort(name string) bool { return name == "PORT" && !p.Cluster }

func (p *parser) lookupVariable(name string) (string, bool) {
	if p.isReplicaPort(name) {
		return "${PORT}", true // each replica has its own
	}
	if p.LookupEnv == nil {
		return "", false
	}
	return p.LookupEnv(name)
}

// evaluateVariable returns the value of one ${…}.
func (p *parser) evaluateVariable(variable string, e entry) string {
	parts := variableParts.FindStringSubmatch(variable)
	name, operator := parts[1], parts[2]
	value, ok := p.substitute(variable)
	switch _, isSet := p.lookupVariable(name); {
	case p.unused:
	case !ok:
		p.warn(e.line, "%s: %s stays as it is: expected a variable such as ${NAME} or ${NAME:-default}", quoteForMessage(e.path), quoteForMessage(variable))
	case !isSet && operator == "":
		p.warn(e.line, "%s: the variable %s is not set, so it is empty: set it, give it a default with ${%[2]s:-VALUE}, or keep the text with $${%[2]s}", quoteForMessage(e.path), quoteForMessage(name))
	case operator == ":+" || !isSet && operator == ":?":
		p.warn(e.line, "%s: in %s, %s means the same as :- does, as in faas-cli", quoteForMessage(e.path), quoteForMessage(variable), operator)
	}
	return value
}

// substitute uses the library of faas-cli. If the variable is invalid, it is returned as it is.
func (p *parser) substitute(variable string) (value string, ok bool) {
	defer func() {
		if recover() != nil { // the library does not check all offsets
			value, ok = variable, false
		}
	}()
	if len(replaceAllOperatorPattern.FindAllString(variable, 2)) > 1 {
		return variable, false
	}
	value, err := envsubst.Eval(variable, func(name string) string {
		value, _ := p.lookupVariable(name)
		return value
	})
	if err != nil {
		return variable, false
	}
	return value, true
}

// maskRuneBase is the start of the private characters that stand for ASCII in a masked variable.
const maskRuneBase = 0xf0000

// maskVariables hides the characters of variables that have a meaning in YAML.
func maskVariables(text string) string {
	var out strings.Builder
	for line := range strings.Lines(text) {
		for {
			start := strings.Index(line, "${")
			if start < 0 || leadingVariableLength(line[start:]) == 0 {
				break
			}
			end := start + leadingVariableLength(line[start:])
			out.WriteString(line[:start])
			out.WriteString(strings.Map(func(r rune) rune {
				if strings.ContainsRune("{}[],:#?", r) {
					return maskRuneBase + r
				}
				return r
			}, line[start:end]))
			line = line[end:]
		}
		out.WriteString(line)
	}
	return out.String()
}

func unmaskVariables(n *yaml.Node) {
	n.Value = strings.Map(func(r rune) rune {
		if r >= maskRuneBase && r < maskRuneBase+128 {
			return r - maskRuneBase
		}
		return r
	}, n.Value)
	for _, child := range n.Content {
		unmaskVariables(child)
	}
}
