// Package cli is the command line of weir. It reads the environment, handles signals and chooses the exit code.
package cli

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/weir-run/weir/internal/base/spelling"
	"github.com/weir-run/weir/internal/command/server"
	"github.com/weir-run/weir/internal/http/socket"
)

// Main runs the command that args name, and returns the exit code. The commands that start a server add to o.
func Main(args []string, o server.Options) (exitCode int) {
	socket.ReserveProcessors(os.Getenv("GOMAXPROCS") != "")
	root := newRootCommand(o)
	root.SetArgs(argumentsFor(root, args))
	err := root.Execute()
	if err == nil {
		return 0
	}
	exit := &exitError{code: 1, err: err}
	errors.As(err, &exit)
	if exit.err != nil {
		fmt.Fprintln(os.Stderr, "weir:", err)
	}
	return exit.code
}

// exitError sets the exit code. Without err, the command has printed the cause itself.
type exitError struct {
	code int
	err  error
}

func (e *exitError) Error() string { return fmt.Sprint(e.err) }

func (e *exitError) Unwrap() error { return e.err }

func newRootCommand(o server.Options) *cobra.Command {
	versionLine := fmt.Sprintf("Version: %s\tSHA: %s\n", o.Version, o.Commit)
	cobra.EnableCommandSorting = false
	root := &cobra.Command{
		Use:   "weir",
		Short: "Scale programs and Kubernetes Deployments to and from zero",
		Long: `weir starts programs and Kubernetes Deployments when requests arrive, and stops them while they are idle.

Without a command, weir runs as the gateway and autoscaler of a cluster. It then reads its settings from
environment variables: "weir help settings" lists them.`,
		Example: `  weir run -- python3 -m http.server --bind 127.0.0.1
  weir status
  kubectl get deployment,service shop -o yaml | weir inject | kubectl apply -f -`,
		Version:       o.Version,
		Args:          rejectUnknownCommand,
		SilenceErrors: true,
		SilenceUsage:  true,
		RunE:          func(*cobra.Command, []string) error { return runWithConfigAndLog(o, nil, (*serverLaunch).serve) },
	}
	root.SetVersionTemplate(versionLine)
	root.Flags().Bool("version", false, "print the version")
	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		return &exitError{code: 2, err: flagError(cmd, err)}
	})
	addGroup(root, "Run programs on this machine:",
		newRunCommand(o),
		newNewCommand(),
		newUpCommand(o),
	)
	addGroup(root, "Use a running weir:",
		newStatusCommand(),
		newLogsCommand(),
		newWakeCommand(),
		newScaleCommand(),
		newCallsCommand(),
	)
	addGroup(root, "Prepare images and objects for Kubernetes:",
		newInjectCommand(o.Version),
		newBuildCommand(o),
		newGenerateCommand(),
	)
	root.AddCommand(newKeyCommand(), newVersionCommand(versionLine), newSettingsHelpTopic(), newUninstallCommand(server.DeleteSlicesCommand, o), newUninstallCommand(server.StartFunctionsCommand, o))
	rejectUnknownHelpTopics(root)
	return root
}

// addGroup adds commands that the help lists under one title.
func addGroup(root *cobra.Command, title string, commands ...*cobra.Command) {
	root.AddGroup(&cobra.Group{ID: title, Title: title})
	for _, cmd := range commands {
		cmd.GroupID = title
		root.AddCommand(cmd)
	}
}

// rejectUnknownCommand rejects the arguments of a command that takes none but its subcommands.
func rejectUnknownCommand(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	cmd.SuggestionsMinimumDistance = 2
	advice := fmt.Sprintf("%q lists the commands", cmd.CommandPath()+" --help")
	if meant := cmd.SuggestionsFor(args[0]); len(meant) > 0 {
		advice = "did you mean " + strings.Join(meant, " or ") + "? " + advice
	}
	return fmt.Errorf("unknown command %.100q: %s", args[0], advice)
}

// flagError adds the flag that was probably meant, and where to find help.
func flagError(cmd *cobra.Command, err error) error {
	if unknown, ok := errors.AsType[*pflag.NotExistError](err); ok && unknown.GetSpecifiedShortnames() == "" {
		var names []string
		cmd.Flags().VisitAll(func(f *pflag.Flag) { names = append(names, f.Name) })
		if meant := spelling.Suggest(unknown.GetSpecifiedName(), names); meant != "" {
			return fmt.Errorf("%w: did you mean --%s? see %s --help", err, meant, cmd.CommandPath())
		}
	}
	return fmt.Errorf("%w: see %s --help", err, cmd.CommandPath())
}

func newVersionCommand(versionLine string) *cobra.Command {
	return &cobra.Command{
		Use:               "version",
		Short:             "Print the version and the commit of this program",
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, _ []string) error {
			_, err := fmt.Fprint(cmd.OutOrStdout(), versionLine)
			return err
		},
	}
}

func newUninstallCommand(name string, o server.Options) *cobra.Command {
	return &cobra.Command{
		Use:    name,
		Short:  "A step of helm uninstall",
		Hidden: true,
		RunE: func(*cobra.Command, []string) error {
			return runWithConfigAndLog(o, nil, func(l *serverLaunch) error { return server.RunUninstallHook(name, l.config, l.Options) })
		},
	}
}
