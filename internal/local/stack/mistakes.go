package stack

import (
	"path/filepath"
	"regexp"
	"strings"
)

// This file explains text that was written for another tool, such as a shell or Compose.

var (
	// quotedTextPattern matches what quotes or a backslash protect in a command.
	quotedTextPattern    = regexp.MustCompile(`(?s)\\.|'[^']*'|"(?:[^"\\]|\\.)*"`)
	shellOperatorPattern = regexp.MustCompile(`&&|\|\|?|>>?`)
	// bracedVariablePattern matches the beginning of ${NAME}, unless a backslash protects it.
	bracedVariablePattern = regexp.MustCompile(`(?:^|[^\\])\$\{([A-Za-z_]\w*)`)

	composeServicesLine = regexp.MustCompile(`(?m)^services:`)
	procfileWebLine     = regexp.MustCompile(`(?m)^web:[ \t]*[\w./]`)
)

// checkShellOperators warns of a command that needs a shell.
func (p *parser) checkShellOperators(line int, path, command string) {
	if operator := shellOperatorPattern.FindString(quotedTextPattern.ReplaceAllString(command, " ")); operator != "" {
		p.warn(line, "%s: no shell runs this command, so the program gets %s as an argument: write sh -c 'COMMAND', or put quotes around that argument", quoteForMessage(path), operator)
	}
}

// checkLiteralVariables warns of ${NAME} in a value of an environment file, unless NAME is among the replaced ones.
// It does not show NAME, which may be part of a password.
func (p *parser) checkLiteralVariables(line int, name, value string, replaced map[string]string) {
	if isInlineScript(name, value) { // the script replaces it
		return
	}
	for _, match := range bracedVariablePattern.FindAllStringSubmatch(value, -1) {
		if _, isReplaced := replaced[match[1]]; !isReplaced && !p.isReplicaPort(match[1]) {
			p.warn(line, "%s: the handler gets ${…} as text, because weir replaces only variables of earlier lines in a .env file: write out the value, or put it in single quotes if that text is meant", quoteForMessage(name))
			return
		}
	}
}

// describeOtherFormat returns the message for a file without functions that belongs to another tool, or "".
func describeOtherFormat(path, text string) string {
	switch {
	case functionsLine.MatchString(text):
		return ""
	case composeServicesLine.MatchString(text):
		return "this is a Compose file, not a stack file: to let the project sleep and wake, write a stack file whose function runs it, as in docs/guides/hosting.md"
	case strings.HasPrefix(filepath.Base(path), "Procfile"), procfileWebLine.MatchString(text):
		return "this is a Procfile, not a stack file: start its server with weir run -- sh -c 'COMMAND', or write a stack file with that command as fprocess"
	}
	return ""
}
