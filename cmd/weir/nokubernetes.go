//go:build nokubernetes

package main

import (
	"errors"
	"log/slog"

	"github.com/spf13/cobra"
)

// make run leaves out the client of Kubernetes, which takes longer to compile than any other part.
var errNoKubernetes = errors.New("this program was built without Kubernetes: use bin/weir of make build")

func kubeBackend(*config, *slog.Logger) (backend, error) { return backend{}, errNoKubernetes }

func afterUninstall(string, *config, *slog.Logger) error { return errNoKubernetes }

func usePasswordSecret(*config, *slog.Logger) (func(), error) { return nil, errNoKubernetes }

func newGenerateCommand() *cobra.Command {
	return &cobra.Command{
		Use: "generate", Short: "Not available: " + errNoKubernetes.Error(), DisableFlagParsing: true,
		RunE: func(*cobra.Command, []string) error { return errNoKubernetes },
	}
}
