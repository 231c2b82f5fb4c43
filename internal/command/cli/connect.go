package cli

import (
	"cmp"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"slices"

	"github.com/spf13/cobra"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/command/client"
	"github.com/weir-run/weir/internal/command/server"
)

// The variables of the commands that use a running weir.
const (
	urlVariable          = "WEIR_URL"
	userVariable         = "WEIR_USER"
	passwordVariable     = "WEIR_PASSWORD"
	passwordFileVariable = "WEIR_PASSWORD_FILE"
	caFileVariable       = "WEIR_CA_FILE"
)

// isClientVariable reports whether a variable is meant for those commands, or for a handler. A password without a URL is
// more likely a misspelled setting of the server.
func isClientVariable(name string) bool {
	return name == contract.EnvGatewayURL || os.Getenv(urlVariable) != "" && slices.Contains([]string{urlVariable, userVariable, passwordVariable, passwordFileVariable, caFileVariable}, name)
}

const connectHelp = `

A weir that you have started on this machine is found without flags. For any other, give its URL and its
password or an owner's key, by flags or as WEIR_URL and WEIR_PASSWORD. For the chart's release "weir":

  kubectl port-forward svc/weir 8080 &
  export WEIR_URL=http://localhost:8080
  export WEIR_PASSWORD=$(kubectl get secret weir-auth -o jsonpath='{.data.password}' | base64 -d)`

// systemdDataDir is the WEIR_DATA_DIR of the packages' systemd unit, whose user has no home directory.
const systemdDataDir = "/var/lib/weir"

// maxCAFile is several times the size of a bundle with all public CAs.
const maxCAFile = 4 << 20

// connection has the flags that say which weir a command uses.
type connection struct {
	url, user, passwordFile, caFile, namespace string
	passwordStdin                              bool

	// clients are the result of connect. There are several if several instances run on this machine.
	clients []*client.Client
}

// setUpCommand completes a command that uses a running weir: it adds the flags and their help, and calls run.
func (c *connection) setUpCommand(cmd *cobra.Command, run func(cmd *cobra.Command, args []string) error) *cobra.Command {
	cmd.Long += connectHelp
	flags := cmd.Flags()
	flags.SortFlags = false
	flags.StringVarP(&c.namespace, "namespace", "n", "", "the `namespace` of the function; NAME.NAMESPACE works too")
	flags.StringVar(&c.url, "url", "", "the `URL` of weir's gateway (or "+urlVariable+")")
	flags.StringVar(&c.user, "user", "", "the user `name` (or "+userVariable+"); default: admin")
	flags.StringVar(&c.passwordFile, "password-file", "", "a `file` with the password (or "+passwordFileVariable+")")
	flags.BoolVar(&c.passwordStdin, "password-stdin", false, "read the password from stdin")
	flags.StringVar(&c.caFile, "ca-file", "", "a PEM `file` with the CA of an HTTPS URL (or "+caFileVariable+")")
	_ = cmd.RegisterFlagCompletionFunc("namespace", c.completeNamespaces) // the flag exists
	if cmd.ValidArgsFunction == nil {
		cmd.ValidArgsFunction = cobra.NoFileCompletions
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		err := run(cmd, args)
		if err == nil {
			return nil
		}
		exit := &exitError{code: 1}
		errors.As(err, &exit)
		return &exitError{code: exit.code, err: errors.New(sanitizeLinesForTerminal(err.Error()))} // it may quote a server
	}
	return cmd
}

// usageError is the error for a wrong command line.
func usageError(format string, args ...any) error {
	return &exitError{code: 2, err: fmt.Errorf(format, args...)}
}

// localInstances is client.Instances for all directories in which a weir may have recorded itself.
func localInstances() (all []client.Instance, denied string) {
	return client.Instances(append(server.InstanceDirs(os.Getenv("WEIR_DATA_DIR")), systemdDataDir)...)
}

// connect sets clients: the weir at the URL, or else all that run on this machine. It does so only once, because
// the password may come from stdin.
func (c *connection) connect(cmd *cobra.Command) error {
	if len(c.clients) > 0 {
		return nil
	}
	instances, denied := localInstances()
	address := cmp.Or(c.url, os.Getenv(urlVariable))
	password, err := c.password(cmd, address != "")
	if err != nil {
		return err
	}
	user := c.user
	if address != "" {
		user = cmp.Or(user, os.Getenv(userVariable))
		u, err := client.ParseURL(address)
		if err != nil {
			return usageError("--url or %s: %w", urlVariable, err)
		}
		instances = slices.DeleteFunc(instances, func(i client.Instance) bool { return !i.MatchesURL(u) })
		if len(instances) == 0 {
			return c.connectRemote(cmd, u, user, password)
		}
	}
	for _, instance := range instances {
		local := instance.Client()
		local.User = cmp.Or(user, local.User)
		if password != "" {
			local.Password, local.UsesToken = password, false
		}
		c.clients = append(c.clients, local)
	}
	if len(c.clients) > 0 {
		return nil
	}
	advice := ""
	if denied != "" {
		advice = fmt.Sprintf("\nYou may not read %s: for the systemd service, use sudo %s.", denied, cmd.CommandPath())
	}
	return fmt.Errorf(`no weir runs on this machine for your user. Start one with "weir run -- COMMAND" or "weir up".
For any other, also through kubectl port-forward, give --url and the password: see %s --help.%s`, cmd.CommandPath(), advice)
}

// password returns the password that the user gives, or "". The variables belong to a URL.
func (c *connection) password(cmd *cobra.Command, hasURL bool) (string, error) {
	switch {
	case c.passwordStdin && c.passwordFile != "":
		return "", usageError("--password-stdin and --password-file exclude each other: use one")
	case c.passwordStdin:
		password, err := server.ReadPasswordFrom(cmd.InOrStdin())
		if err != nil {
			return "", fmt.Errorf("--password-stdin: %w", err)
		}
		return password, nil
	case c.passwordFile != "":
		return passwordOrFileContent("", c.passwordFile)
	case hasURL:
		return passwordOrFileContent(os.Getenv(passwordVariable), os.Getenv(passwordFileVariable))
	}
	return "", nil
}

// passwordOrFileContent returns password, or else the content of file, if one is named.
func passwordOrFileContent(password, file string) (string, error) {
	if password != "" || file == "" {
		return password, nil
	}
	password, err := server.ReadPassword(file)
	if err != nil {
		return "", fmt.Errorf("password file %s: %w", file, err)
	}
	return password, nil
}

func (c *connection) connectRemote(cmd *cobra.Command, u *url.URL, user, password string) error {
	roots, err := readRootCAs(cmp.Or(c.caFile, os.Getenv(caFileVariable)))
	if err != nil {
		return err
	}
	remote := client.New(u, roots)
	if err := remote.VerifyServer(cmd.Context()); err != nil {
		return err
	}
	inURL, _ := u.User.Password()
	user, password = cmp.Or(user, u.User.Username()), cmp.Or(password, inURL)
	if password == "" && client.IsLoopback(u) { // the server's own settings, as with kubectl exec
		user = cmp.Or(user, os.Getenv("WEIR_BASIC_AUTH_USER"))
		password, err = passwordOrFileContent(os.Getenv("WEIR_BASIC_AUTH_PASSWORD"), os.Getenv("WEIR_BASIC_AUTH_PASSWORD_FILE"))
		if err != nil {
			return err
		}
	}
	if password == "" {
		return fmt.Errorf("%s needs a password: use --password-file, --password-stdin or %s; %s", remote.URL, passwordVariable, client.PasswordAdvice)
	}
	remote.User, remote.Password = cmp.Or(user, "admin"), password
	c.clients = []*client.Client{remote}
	return nil
}

// readRootCAs returns the certificates in a file, or nil without one.
func readRootCAs(file string) (*x509.CertPool, error) {
	if file == "" {
		return nil, nil
	}
	f, err := os.Open(file)
	if err != nil {
		return nil, fmt.Errorf("CA file: %w", err)
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, maxCAFile))
	if err != nil {
		return nil, fmt.Errorf("CA file: %w", err)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(text) {
		return nil, fmt.Errorf("CA file %s: expected certificates in PEM format", file)
	}
	return roots, nil
}
