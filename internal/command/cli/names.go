package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/weir-run/weir/internal/base/spelling"
	"github.com/weir-run/weir/internal/command/client"
)

// completionTimeout limits how long a shell waits for names.
const completionTimeout = 2 * time.Second

var errNoFunction = errors.New("no such function")

// allFunctions connects, and returns the functions of all namespaces. If one of several local instances does
// not respond, it warns and goes on without it, unless that is the one of this directory.
func (c *connection) allFunctions(cmd *cobra.Command) ([]client.Function, error) {
	if err := c.connect(cmd); err != nil {
		return nil, err
	}
	lists, errs := make([][]client.Function, len(c.clients)), make([]error, len(c.clients))
	var asking sync.WaitGroup
	for i, weir := range c.clients {
		asking.Go(func() { lists[i], errs[i] = weir.Functions(cmd.Context()) })
	}
	asking.Wait()
	var responding []*client.Client
	for i, weir := range c.clients {
		switch {
		case errs[i] == nil:
			responding = append(responding, weir)
		case !slices.Contains(errs, nil) || workDirCloseness(weir) > 0:
			return nil, errs[i]
		default:
			printNote(cmd, "the functions of one instance are missing: %v", errs[i])
		}
	}
	c.clients = responding
	return slices.Concat(lists...), nil
}

// workDirCloseness is 0 unless a local instance was started in the working directory or above it. It is higher
// for closer directories.
func workDirCloseness(weir *client.Client) int {
	if dir, _ := os.Getwd(); len(weir.Dir) > 1 && strings.HasPrefix(dir+"/", weir.Dir+"/") {
		return len(weir.Dir)
	}
	return 0
}

// resolveFunctions connects, and returns the functions with these names. Without names, it returns all, or those
// of the namespace.
func (c *connection) resolveFunctions(cmd *cobra.Command, names ...string) (found []client.Function, err error) {
	for _, name := range names {
		if _, namespace, ok := strings.Cut(name, "."); ok && c.namespace != "" && namespace != c.namespace {
			return nil, usageError("%q and -n %q name two namespaces: omit one", name, c.namespace)
		}
	}
	all, err := c.allFunctions(cmd)
	if err != nil {
		return nil, err
	}
	if len(names) == 0 {
		found = c.filterByNamespace(all)
		if len(found) == 0 && len(all) > 0 {
			return nil, fmt.Errorf("the namespace %q has no functions; these have: %s", c.namespace, joinTruncated(namespacesOf(all)))
		}
		return found, nil
	}
	for _, name := range names {
		f, err := c.findFunction(all, name)
		if err != nil {
			return nil, err
		}
		if !slices.Contains(found, f) {
			found = append(found, f)
		}
	}
	return found, nil
}

func (c *connection) filterByNamespace(all []client.Function) []client.Function {
	return slices.DeleteFunc(slices.Clone(all), func(f client.Function) bool { return c.namespace != "" && f.Ref.Namespace != c.namespace })
}

func (c *connection) findFunction(all []client.Function, name string) (client.Function, error) {
	if c.namespace != "" && !strings.Contains(name, ".") {
		name += "." + c.namespace
	}
	found := slices.DeleteFunc(slices.Clone(all), func(f client.Function) bool { return f.Name != name && f.Ref.String() != name })
	if len(found) == 0 {
		return client.Function{}, unknownFunctionError(all, name)
	}
	slices.SortStableFunc(found, func(a, b client.Function) int {
		return cmp.Compare(workDirCloseness(b.Client), workDirCloseness(a.Client))
	})
	if len(found) == 1 || workDirCloseness(found[0].Client) > workDirCloseness(found[1].Client) {
		return found[0], nil
	}
	text := fmt.Sprintf("several instances of weir have a function %s: select one with", name)
	for _, f := range found {
		text += fmt.Sprintf("\n  --url %s    started in %s", f.Client.URL, f.Client.Dir)
	}
	return client.Function{}, errors.New(text)
}

// disambiguationSuffix returns a text to put after the name of f if another instance has a function with that name, or "".
func disambiguationSuffix(f client.Function, all []client.Function) string {
	if !slices.ContainsFunc(all, func(other client.Function) bool { return other.Ref == f.Ref && other.Client != f.Client }) {
		return ""
	}
	return " at " + strings.TrimPrefix(f.Client.URL, "http://")
}

func unknownFunctionError(all []client.Function, name string) error {
	names := sortedUniqueValues(all, func(f client.Function) string { return f.Name })
	advice := "weir has " + joinTruncated(names)
	if meant := spelling.SuggestFunctionNames(name, names); len(meant) > 0 {
		advice = "did you mean " + strings.Join(meant[:min(len(meant), 3)], " or ") + "?"
	} else if len(names) == 0 {
		advice = noFunctionsAdvice
	}
	return fmt.Errorf("%w %.130q: %s", errNoFunction, name, advice)
}

const noFunctionsAdvice = "weir has no functions; add one to its stack file, or annotate a Deployment with weir/function=true"

// sortedUniqueValues returns a text for each function, sorted and without duplicates.
func sortedUniqueValues(all []client.Function, text func(client.Function) string) (texts []string) {
	for _, f := range all {
		texts = append(texts, text(f))
	}
	slices.Sort(texts)
	return slices.Compact(texts)
}

func namespacesOf(all []client.Function) []string {
	return sortedUniqueValues(all, func(f client.Function) string { return f.Ref.Namespace })
}

func joinTruncated(names []string) string {
	const most = 10
	if len(names) > most {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), len(names)-most)
	}
	return strings.Join(names, ", ")
}

// completeFunctionNames completes the first n arguments with names of functions.
func (c *connection) completeFunctionNames(n int) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
		if len(args) >= n {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return completions(sortedUniqueValues(c.filterByNamespace(c.functionsForCompletion(cmd)), func(f client.Function) string {
			switch {
			case strings.Contains(prefix, "."):
				return f.Ref.String()
			case c.namespace != "":
				return f.Ref.Name
			}
			return f.Name
		}), args, prefix)
	}
}

func (c *connection) completeNamespaces(cmd *cobra.Command, _ []string, prefix string) ([]string, cobra.ShellCompDirective) {
	return completions(namespacesOf(c.functionsForCompletion(cmd)), nil, prefix)
}

// functionsForCompletion returns the functions that it finds quickly, and without reading stdin.
func (c *connection) functionsForCompletion(cmd *cobra.Command) []client.Function {
	ctx, cancel := context.WithTimeout(context.Background(), completionTimeout)
	defer cancel()
	cmd.SetContext(ctx)
	c.passwordStdin = false
	all, _ := c.allFunctions(cmd) // the command itself will report the error
	return all
}

// completions returns the words with the prefix that are not used yet. Shells may evaluate them, so
// they have only the characters of valid names.
func completions(words, used []string, prefix string) ([]string, cobra.ShellCompDirective) {
	return slices.DeleteFunc(words, func(word string) bool {
		return !strings.HasPrefix(word, prefix) || slices.Contains(used, word) || strings.Trim(word, "abcdefghijklmnopqrstuvwxyz0123456789.-") != ""
	}), cobra.ShellCompDirectiveNoFileComp
}
