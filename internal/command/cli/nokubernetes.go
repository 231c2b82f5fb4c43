//go:build nokubernetes

package cli

import (
	"github.com/spf13/cobra"

	"github.com/weir-run/weir/internal/command/server"
)

func newGenerateCommand() *cobra.Command {
	return &cobra.Command{
		Use: "generate", Short: "Not available: " + server.ErrNoKubernetes.Error(), DisableFlagParsing: true,
		RunE: func(*cobra.Command, []string) error { return server.ErrNoKubernetes },
	}
}
