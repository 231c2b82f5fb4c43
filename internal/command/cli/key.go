package cli

import (
	"crypto/rand"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/command/api"
	"github.com/weir-run/weir/internal/scale/autoscaler/format"
)

func newKeyCommand() *cobra.Command {
	var format outputFormat
	var forOwner bool
	cmd := &cobra.Command{
		Use:        "key",
		SuggestFor: []string{"keygen", "token", "apikey"},
		Short:      "Print a random key, and the annotation that makes a function ask for it",
		Long: `Print a random key for the callers of a function, and the annotation weir/keys with its hash. weir stores neither.

With that annotation, or with weir run --keys HASH, only callers with the key or with weir's password can call,
wake or list the function. They send the key as a bearer token, in X-Api-Key, or as a password.

With --owner, print the annotation weir/owner-keys instead. Such a key takes the place of weir's password in
"weir status", "weir logs", "weir wake", "weir calls" and the dashboard, for the functions that list it.`,
		Example:           "  weir key\n  weir key --owner\n  weir key -o json",
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 { // it may be a key
				return usageError("weir key takes no arguments: it makes a new key")
			}
			key := function.KeyPrefix + rand.Text()
			if format.json {
				return printJSON(cmd.OutOrStdout(), map[string]string{"key": key, "hash": function.HashKey(key)}, "  ")
			}
			who, where, annotation := "callers", "the function's annotations, or give the hash to weir run --keys", function.KeysAnnotation
			if forOwner {
				who, where, annotation = "owners", "the annotations of their functions", function.OwnerKeysAnnotation
			}
			_, err := fmt.Fprintf(cmd.OutOrStdout(), "Give this key to the %s. It cannot be shown again:\n  %s\nAdd this line to %s:\n  %s: %s\n",
				who, key, where, annotation, function.HashKey(key))
			return err
		},
	}
	cmd.Flags().BoolVar(&forOwner, "owner", false, "make a key for those who manage a function")
	format.addTo(cmd)
	return cmd
}

// keysHint is for the table of all functions.
func keysHint(k *api.KeyStatus) (text string) {
	if k != nil && k.HasMistake {
		text = "closed by a mistake in " + function.KeysAnnotation
	}
	if k != nil && k.Refused > 0 {
		text = joinNonEmpty("; ", text, format.Count(int(k.Refused), "request")+" without a key refused")
	}
	return text
}

func addKeyRows(t *table, k *api.KeyStatus, ownerKeys int) {
	if ownerKeys > 0 {
		t.addField("Owners", format.Count(ownerKeys, "key")+" may call and manage it")
	}
	if k == nil {
		return
	}
	who := "only with weir's password"
	if valid := k.Valid + ownerKeys; valid > 0 {
		who = fmt.Sprintf("only with a key (%d valid) or weir's password", valid)
	}
	t.addField("Access", joinNonEmpty("; ", who, keysHint(k)))
	t.addField("Warning", k.Warning)
}
