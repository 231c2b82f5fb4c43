package cli

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/weir-run/weir/internal/base/settings"
	"github.com/weir-run/weir/internal/command/server"
)

// rejectUnknownHelpTopics makes a mistyped argument of help or completion an error. cobra would print
// other help, with exit code 0.
func rejectUnknownHelpTopics(root *cobra.Command) {
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	for _, cmd := range root.Commands() {
		switch cmd.Name() {
		case "help":
			cmd.Args = func(_ *cobra.Command, args []string) error {
				topic, rest, err := root.Find(args)
				if err != nil || !topic.HasSubCommands() {
					return err
				}
				return rejectUnknownCommand(topic, rest)
			}
		case "completion":
			cmd.Args, cmd.RunE = rejectUnknownCommand, func(cmd *cobra.Command, _ []string) error { return cmd.Help() }
		}
	}
}

// newSettingsHelpTopic returns weir help settings.
func newSettingsHelpTopic() *cobra.Command {
	cmd := &cobra.Command{Use: "settings", Short: "The environment variables of weir"}
	cmd.SetHelpFunc(func(cmd *cobra.Command, _ []string) {
		var text strings.Builder
		text.WriteString("weir, weir run and weir up read these environment variables. An empty one counts as not set.\n")
		for _, setting := range settings.List(new(server.Config)) {
			fmt.Fprintf(&text, "\n%s_%s", server.EnvPrefix, setting.Tag.Get("envconfig"))
			if value := setting.Tag.Get("default"); value != "" {
				fmt.Fprintf(&text, " (default %s)", value)
			}
			text.WriteString(indentParagraph(setting.Tag.Get("desc")))
		}
		fmt.Fprint(cmd.OutOrStdout(), text.String())
	})
	return cmd
}

// indentParagraph returns a paragraph as indented lines, with a line break before and after them.
func indentParagraph(paragraph string) string {
	const width = 100
	var text strings.Builder
	column := width
	for word := range strings.FieldsSeq(paragraph) {
		if column+1+len(word) > width {
			text.WriteString("\n   ")
			column = 3
		}
		text.WriteString(" " + word)
		column += 1 + len(word)
	}
	return text.String() + "\n"
}
