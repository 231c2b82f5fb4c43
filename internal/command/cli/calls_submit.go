package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/net/http/httpguts"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/command/api"
	"github.com/weir-run/weir/internal/command/client"
	"github.com/weir-run/weir/internal/command/dataset"
	"github.com/weir-run/weir/internal/host/process"
	"github.com/weir-run/weir/internal/scale/autoscaler/format"
)

// exitInterrupted is the exit code of a shell's command after Ctrl-C.
const exitInterrupted = 130

func newSubmitCommand() *cobra.Command {
	var c connection
	var cfg dataset.Config
	var headers []string
	var columns, separator string
	cmd := &cobra.Command{
		Use:        "submit NAME [FILE]",
		SuggestFor: []string{"send", "batch", "map"},
		Short:      "Queue a call for each record of a file, and collect the results",
		Long: `Queue one asynchronous call for each record of FILE, or of stdin. A record is a line, an element of the array in a
JSON file, or a row of a .csv or .tsv file, as a JSON object. gzip is unpacked, and blank lines are skipped. The record
is the body of a POST, with the type application/json if it is JSON, and text/plain otherwise.

Write one JSON line for each record when its call ends, with the record's number, the call's ID, its state, and the
status and body of the response. The exit code is 0 if each record has a whole, successful result.

With --results, the same command goes on where it was interrupted, and --retry-failed finishes the records that
have no such result. Without it, the calls go on, but nobody collects their results.`,
		Example: `  weir calls submit wc books.txt
  weir calls submit embed records.jsonl --results results.jsonl
  weir calls submit greet people.csv --with-input --results greetings.jsonl
  cut -d, -f2 people.csv | weir calls submit greet --path '/hello?lang=de' -H 'X-Tenant: shop'`,
		Args: cobra.ArbitraryArgs,
		ValidArgsFunction: func(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
			if len(args) == 1 {
				return nil, cobra.ShellCompDirectiveDefault
			}
			return c.completeFunctionNames(1)(cmd, args, prefix)
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&cfg.ResultsFile, "results", "", "write the results to this `file`, and continue it if it exists; a file ending in .journal lies beside it")
	flags.BoolVar(&cfg.RetryFailed, "retry-failed", false, "run the records again whose results are failed, dead, rejected, cut or expired; their lines may have been corrected")
	flags.BoolVar(&cfg.WithInput, "with-input", false, `copy each record into its result, as "input"`)
	formats := []string{string(dataset.FormatLines), string(dataset.FormatCSV), string(dataset.FormatJSON)}
	flags.StringVar((*string)(&cfg.Format), "format", "", "the `format` of the input: lines, csv (a JSON object for each row, by the header) or json (an array, or several values)")
	_ = cmd.RegisterFlagCompletionFunc("format", cobra.FixedCompletions(formats, cobra.ShellCompDirectiveNoFileComp)) // the flag exists
	flags.StringVar(&columns, "columns", "", "the `names` of the columns of a table without a header, such as id,text; implies --format csv")
	flags.IntVar(&cfg.HeaderLine, "header-line", 0, "the `number` of the line with a table's header, from 1; the lines above it are skipped; implies --format csv")
	flags.StringVar(&separator, "separator", "", "the `character` between the cells of a table, or tab; implies --format csv")
	quotes := []string{string(dataset.QuotesCSV), string(dataset.QuotesText)}
	flags.StringVar((*string)(&cfg.Dialect.Quotes), "quotes", "", "the `meaning` of quotes in a table: csv (they enclose cells, also of several lines) or text (they are part of the values)")
	_ = cmd.RegisterFlagCompletionFunc("quotes", cobra.FixedCompletions(quotes, cobra.ShellCompDirectiveNoFileComp)) // the flag exists
	flags.StringVar(&cfg.Dialect.Encoding, "encoding", "", "the `name` of the input's encoding if it is not UTF-8 and has no byte order mark, such as windows-1252, shift_jis or utf-16le")
	flags.StringVar(&cfg.Path, "path", "", "the `path` and query of each request")
	flags.StringArrayVarP(&headers, "header", "H", nil, "a `header` of each request, as 'Name: value'")
	flags.BoolVar(&cfg.NoWait, "no-wait", false, "end when all calls are queued, and print their IDs; with --results, a later run collects the results")
	return c.setUpCommand(cmd, func(cmd *cobra.Command, args []string) (err error) {
		switch {
		case len(args) == 0 || len(args) > 2:
			return usageError("expected weir calls submit NAME [FILE]")
		case cfg.Format != "" && !slices.Contains(formats, string(cfg.Format)):
			return usageError("--format %.32q: expected lines (also for JSON lines), csv (also for tabs and semicolons) or json", cfg.Format)
		case cfg.Dialect.Quotes != "" && !slices.Contains(quotes, string(cfg.Dialect.Quotes)):
			return usageError("--quotes %.32q: expected csv or text", cfg.Dialect.Quotes)
		case cfg.RetryFailed && cfg.ResultsFile == "":
			return usageError("--retry-failed needs the results of the earlier run: add --results FILE")
		}
		if flags.Changed("header-line") {
			cfg.Format = cmp.Or(cfg.Format, dataset.FormatCSV)
			switch {
			case cfg.HeaderLine < 1:
				return usageError("--header-line %d: lines count from 1; if the file has no header, use --columns", cfg.HeaderLine)
			case cfg.Format != dataset.FormatCSV:
				return usageError("--header-line is for tables: omit it, or --format %s", cfg.Format)
			case flags.Changed("columns"):
				return usageError("--columns is for a table without a header: omit it, or --header-line")
			}
		}
		if flags.Changed("columns") {
			cfg.Format = cmp.Or(cfg.Format, dataset.FormatCSV)
			if cfg.Format != dataset.FormatCSV {
				return usageError("--columns is for tables: omit it, or --format %s", cfg.Format)
			}
			cfg.Columns, err = dataset.ParseColumns(columns)
			if err != nil {
				return usageError("--columns: %v", err)
			}
		}
		if flags.Changed("separator") {
			cfg.Format = cmp.Or(cfg.Format, dataset.FormatCSV)
			if cfg.Format != dataset.FormatCSV {
				return usageError("--separator is for tables: omit it, or --format %s", cfg.Format)
			}
			cfg.Dialect.Separator, err = dataset.ParseSeparator(separator)
			if err != nil {
				return usageError("--separator %.32q: %v", separator, err)
			}
		}
		if flags.Changed("encoding") {
			if err := dataset.CheckEncoding(cfg.Dialect.Encoding); err != nil {
				return usageError("--encoding %.32q: %v", cfg.Dialect.Encoding, err)
			}
		}
		cfg.Header, err = parseHeaders(headers)
		if err == nil {
			cfg.Path, err = parsePath(cfg.Path)
		}
		if err != nil {
			return err
		}
		cfg.Input = cmd.InOrStdin()
		if len(args) == 2 && args[1] != "-" {
			file, err := os.Open(args[1])
			if err != nil {
				return err
			}
			defer file.Close()
			cfg.Input = file
		} else if c.passwordStdin {
			return usageError("stdin cannot have both the password and the records: name a FILE, or use --password-file")
		}
		if err := checkInputIsNoOutput(cmd, cfg); err != nil {
			return err
		}
		functions, err := c.resolveFunctions(cmd, args[0])
		if err != nil {
			return err
		}
		if len(functions) > 1 {
			return usageError("several instances of weir have %s: choose one with --url", args[0])
		}
		return submit(cmd, functions[0], cfg)
	})
}

// checkInputIsNoOutput refuses a command that would write into its own input, under whatever name.
func checkInputIsNoOutput(cmd *cobra.Command, cfg dataset.Config) error {
	input := regularFileInfo(cfg.Input)
	if input == nil {
		return nil
	}
	if cfg.ResultsFile != "" {
		for _, name := range []string{cfg.ResultsFile, cfg.ResultsFile + dataset.JournalSuffix} {
			if info, err := os.Stat(name); err == nil && os.SameFile(input, info) {
				return usageError("%s is the input, so nothing may be written to it: use another file for --results", name)
			}
		}
	}
	if os.SameFile(input, regularFileInfo(cmd.OutOrStdout())) || os.SameFile(input, regularFileInfo(cmd.ErrOrStderr())) {
		return usageError("the output is redirected into the input file: send it to another file, as with --results FILE")
	}
	return nil
}

// regularFileInfo returns nil unless stream is a regular file.
func regularFileInfo(stream any) os.FileInfo {
	if file, ok := stream.(*os.File); ok {
		if info, err := file.Stat(); err == nil && info.Mode().IsRegular() {
			return info
		}
	}
	return nil
}

func parseHeaders(lines []string) (http.Header, error) {
	header := http.Header{}
	for _, line := range lines {
		name, value, ok := strings.Cut(line, ":")
		name = http.CanonicalHeaderKey(name)
		switch {
		case !ok || !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(value):
			return nil, usageError("--header: expected 'Name: value' without control characters") // it may contain a secret
		case slices.Contains(dataset.ReservedHeaders, name):
			return nil, usageError("--header %s: weir calls submit sets this header for each record, so omit it", name)
		}
		header.Add(name, strings.TrimSpace(value))
	}
	return header, nil
}

// parsePath returns a path that stays below the function, with the characters escaped that need it.
func parsePath(path string) (string, error) {
	if path == "" {
		return "", nil
	}
	u, err := url.ParseRequestURI("/" + strings.TrimPrefix(path, "/"))
	if err != nil || strings.Contains(u.RawQuery, " ") || slices.Contains(strings.Split(u.Path, "/"), "..") {
		return "", usageError("--path: expected a path such as /images?size=200, without .. and with %%20 for a space")
	}
	return u.RequestURI(), nil
}

func submit(cmd *cobra.Command, f client.Function, cfg dataset.Config) error {
	ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	context.AfterFunc(ctx, func() { time.AfterFunc(process.RelayTime, stop) }) // a second signal then ends the program at once
	screen := newProgressScreen(cmd.ErrOrStderr())
	if isTerminal(cfg.Input) {
		screen.notef("reading one record for each line from the terminal; end them with Ctrl-D")
		screen.terminal = false
	}
	cfg.Function, cfg.Weir, cfg.Notef, cfg.Output = f.Ref.String(), restartedInstanceFinder(f.Client), screen.notef, screen.barClearingWriter(cmd.OutOrStdout())
	cfg.Encode = func(to io.Writer, r dataset.Result) error { return printJSON(to, r, "") }
	limitGarbage()
	run := dataset.New(cfg)
	stopShowing := screen.show(run.Progress)
	stopNoting := noteHolds(ctx, f, screen.notef)
	err := run.Execute(ctx)
	stopNoting()
	stopShowing()
	p := run.Progress()
	switch {
	case ctx.Err() != nil:
		return &exitError{code: exitInterrupted, err: fmt.Errorf("interrupted after %s. %s", format.Count(p.Done, "result"), resumeAdvice(f, cfg))}
	case err != nil && p.Read > 0 && (p.Done > 0 || !client.HasCode(err, contract.ErrorNoKey)):
		return fmt.Errorf("%w\n%s", withStoreAdvice(err), resumeAdvice(f, cfg))
	case err != nil:
		return withStoreAdvice(err)
	case p.Total == 0:
		printNote(cmd, "the input has no records")
	case cfg.NoWait:
		printNote(cmd, "%s queued", format.Count(p.Total-p.Done, "call"))
		noteRetention(cmd, cfg.Weir())
	default:
		printNote(cmd, "%s: %d succeeded, %d did not%s", format.Count(p.Total, "record"), p.Done-p.Failed, p.Failed, failureCounts(p.Failures))
	}
	if p.Earlier > 0 {
		printNote(cmd, "%d of the results are from an earlier run; to run all records again, delete %s", p.Earlier, cfg.ResultsFile)
	}
	if p.Failed == 0 {
		return nil
	}
	if slices.ContainsFunc(p.Failures, dataset.FailureCount.MayBeQuota) {
		printNote(cmd, "if a quota per hour or day is used up, set weir/async-rate to stay within it, and use --retry-failed when it is renewed")
	}
	next := "Next time, add --results FILE, so that --retry-failed can run them again"
	if cfg.ResultsFile != "" {
		next = "Remove the cause, and repeat the command with --retry-failed"
	}
	return errors.New(`not all records have succeeded: their results have another "state" and the "reason", or are "cut". ` + next)
}

// failureCounts returns a text such as " (3 with status 500, 1 cut)", or "".
func failureCounts(failures []dataset.FailureCount) string {
	slices.SortFunc(failures, func(a, b dataset.FailureCount) int { return cmp.Or(b.Count-a.Count, cmp.Compare(a.Kind, b.Kind)) })
	var parts []string
	for _, f := range failures {
		if f.Count > 0 {
			parts = append(parts, fmt.Sprint(f.Count, " ", f.Kind))
		}
	}
	if len(parts) == 0 {
		return ""
	}
	return " (" + strings.Join(parts, ", ") + ")"
}

// noteRetention says for how long weir keeps the calls and their results.
func noteRetention(cmd *cobra.Command, weir *client.Client) {
	s, err := weir.StoreStatus(cmd.Context())
	if err != nil { // it may be older
		printNote(cmd, "a call is kept for WEIR_ASYNC_MAX_AGE (by default 24h), and its result for WEIR_ASYNC_RESULT_TIME (24h)")
		return
	}
	printNote(cmd, "the calls are kept until the function has run none for %s (WEIR_ASYNC_MAX_AGE). Each result is kept for %s (WEIR_ASYNC_RESULT_TIME), or less if the results fill their store",
		api.RoughDuration(s.MaxAgeSeconds), api.RoughDuration(s.ResultSeconds))
}

// resumeAdvice is for a run that has ended early.
func resumeAdvice(f client.Function, cfg dataset.Config) string {
	next := "Next time, add --results FILE to be able to go on"
	if cfg.ResultsFile != "" {
		next = "Repeat the command to go on"
	}
	return fmt.Sprintf(`The queued calls still run. %s; "weir calls cancel --all %s" stops all calls of the function`, next, f.Name)
}

// restartedInstanceFinder returns a function that finds a local weir again after its restart. It must not be called concurrently.
func restartedInstanceFinder(weir *client.Client) func() *client.Client {
	return func() *client.Client {
		if !weir.UsesToken {
			return weir
		}
		instances, _ := localInstances()
		for _, instance := range instances {
			if now := instance.Client(); now.URL == weir.URL && now.Dir == weir.Dir && now.Password != weir.Password {
				weir = now
			}
		}
		return weir
	}
}
