package cli

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/weir-run/weir/internal/command/server"
)

var update = flag.Bool("update", false, "write docs/reference/commands.md")

// TestDocs compares docs/reference/commands.md with the help of the commands. -update writes it.
func TestDocs(t *testing.T) {
	const page = "../../../docs/reference/commands.md"
	want := commandsPage()
	if *update {
		if err := os.WriteFile(page, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if have, err := os.ReadFile(page); err != nil || string(have) != want {
		t.Errorf("%s does not match the commands (%v): run make docs", page, err)
	}
	for _, name := range regexp.MustCompile(`WEIR_\w+`).FindAllString(connectHelp+connectionFlags().FlagUsages(), -1) {
		if !strings.Contains(want, "\n| `"+name+"` |") {
			t.Errorf("the table of variables in commandsText lacks %s", name)
		}
	}
}

// commandsText has ´ for the backquote, which a raw string cannot contain.
const commandsText = `# Commands

<!-- Generated from internal/command/cli: go test ./internal/command/cli -run TestDocs -update -->

This page describes each command of ´weir´. In a terminal, ´weir COMMAND --help´ prints the same information.
fwatchdog has [its own page](fwatchdog.md).

| command | purpose |
|---|---|
%s
## Connect to a running weir

%s
´weir status´, ´logs´, ´wake´, ´scale´ and ´calls´ take these flags:

%s
### Environment variables

A flag takes precedence over its variable. The server has [other variables](weir-settings.md).

| variable | meaning |
|---|---|
| ´WEIR_URL´ | The URL of weir's gateway. The next four variables apply only if a URL is given, here or with ´--url´. |
| ´WEIR_USER´ | The user name. The default is ´admin´. |
| ´WEIR_PASSWORD´ | The password. It takes precedence over ´WEIR_PASSWORD_FILE´. |
| ´WEIR_PASSWORD_FILE´ | A file that contains the password. |
| ´WEIR_CA_FILE´ | A PEM file with the CA certificates for an HTTPS URL. |
| ´WEIR_DATA_DIR´ | The data directory of a weir on this machine. The commands also look there for a running instance. |

If the URL is a loopback address and no password is given, the commands use the server's own ´WEIR_BASIC_AUTH_USER´, and
´WEIR_BASIC_AUTH_PASSWORD´ or ´WEIR_BASIC_AUTH_PASSWORD_FILE´. That helps with ´kubectl exec´ in weir's pod.

## Shell completion

The Tab key completes commands, flags and the names of functions. The Debian and RPM packages install completion for bash, zsh
and fish. If you have installed weir in another way, add one line to the startup file of your shell:

´´´sh
source <(weir completion bash)    # in ~/.bashrc; needs the package bash-completion
source <(weir completion zsh)     # in ~/.zshrc, after compinit
weir completion fish | source     # in ~/.config/fish/config.fish
´´´
%s`

func commandsPage() string {
	var index, sections strings.Builder
	var add func(cmd *cobra.Command)
	add = func(cmd *cobra.Command) {
		path := cmd.CommandPath()
		if cmd.Name() == "completion" {
			fmt.Fprintf(&index, "| [`%s`](#shell-completion) | %s. |\n", path, cmd.Short)
			return
		}
		fmt.Fprintf(&index, "| [`%s`](#%s) | %s. |\n", path, strings.ReplaceAll(path, " ", "-"), cmd.Short)
		sections.WriteString(commandSection(cmd))
		for _, sub := range cmd.Commands() {
			if sub.IsAvailableCommand() {
				add(sub)
			}
		}
	}
	add(newRootCommand(server.Options{Version: "dev"}))
	return fmt.Sprintf(strings.ReplaceAll(commandsText, "´", "`"), &index, helpAsMarkdown(connectHelp), flagTable(connectionFlags()), &sections)
}

func connectionFlags() *pflag.FlagSet {
	return new(connection).setUpCommand(new(cobra.Command), nil).Flags()
}

func commandSection(cmd *cobra.Command) string {
	help, connects := strings.CutSuffix(cmd.Long, connectHelp)
	if help == "" {
		help = cmd.Short + "."
	}
	isSameAsParent := cmd.HasParent() && cmd.Long == cmd.Parent().Long
	if isSameAsParent {
		help = `The same as "` + cmd.Parent().CommandPath() + `", with the same flags.`
	}
	parts := []string{"\n## " + cmd.CommandPath() + "\n", codeBlock("text", cmd.UseLine()), helpAsMarkdown(help)}
	if len(cmd.Aliases) > 0 {
		parts = append(parts, "The command is also available as `"+strings.Join(cmd.Aliases, "` and `")+"`.\n")
	}
	if cmd.Example != "" {
		parts = append(parts, codeBlock("sh", cmd.Example))
	}
	if connects {
		connectionFlags().VisitAll(func(f *pflag.Flag) { cmd.Flag(f.Name).Hidden = true })
	}
	if cmd.HasAvailableLocalFlags() && !isSameAsParent {
		parts = append(parts, flagTable(cmd.LocalFlags()))
	}
	return strings.Join(parts, "\n")
}

func flagTable(flags *pflag.FlagSet) string {
	var table strings.Builder
	table.WriteString("| flag | meaning |\n|---|---|\n")
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Hidden {
			return
		}
		argument, usage := pflag.UnquoteUsage(f)
		name := strings.TrimSpace("--" + f.Name + " " + argument)
		if f.Shorthand != "" {
			name = "-" + f.Shorthand + ", " + name
		}
		usage = markCode(strings.ToUpper(usage[:1]) + usage[1:] + ".")
		usage = strings.Replace(usage, "Weir", "weir", 1)
		if !slices.Contains([]string{"", "0", "0s", "false", "[]"}, f.DefValue) {
			usage += " The default is `" + f.DefValue + "`."
		}
		fmt.Fprintf(&table, "| `%s` | %s |\n", name, strings.ReplaceAll(usage, "|", `\|`))
	})
	return table.String()
}

// helpAsMarkdown converts a help text, in which indented paragraphs are code.
func helpAsMarkdown(help string) string {
	var parts []string
	for paragraph := range strings.SplitSeq(strings.Trim(help, "\n"), "\n\n") {
		if strings.HasPrefix(paragraph, "  ") {
			parts = append(parts, codeBlock("text", paragraph))
		} else {
			parts = append(parts, markCode(paragraph)+"\n")
		}
	}
	return strings.Join(parts, "\n")
}

// codeInHelp matches quoted commands and values, flags, variables and labels.
var codeInHelp = regexp.MustCompile(`"weir [^"]+"|\B'[^'\n]+'\B|\B--[a-z][a-z-]*|\b[A-Z]+_[A-Z_*]+|\bweir/[a-z-]+`)

func markCode(text string) string {
	return codeInHelp.ReplaceAllStringFunc(text, func(code string) string { return "`" + strings.Trim(code, `"`) + "`" })
}

func codeBlock(language, text string) string {
	return "```" + language + strings.ReplaceAll("\n"+text, "\n  ", "\n") + "\n```\n"
}
