package child

import (
	"io"
	"log/slog"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/host/resource"
	"github.com/weir-run/weir/internal/local/program"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// Config has the settings of a Machine.
type Config struct {
	program.Host
	// Fwatchdog is the absolute path of fwatchdog.
	Fwatchdog string
	// CacheDir is where the links to secrets outlast a cleaning of TempDir. It may be empty.
	CacheDir string
	// Output receives the output of the processes, with the name of the replica before each line.
	Output io.Writer
	// Brief leaves only the handlers' lines and fwatchdog's failures in Output.
	Brief bool
	Log   *slog.Logger
}

// Machine has what the processes of one weir share.
type Machine struct {
	// MaxSilence is how long a fwatchdog may take for its first events. Tests shorten it.
	MaxSilence time.Duration

	cfg       Config
	fleet     *fleet.Fleet
	kills     *resource.OOMKills
	forceStop chan struct{} // closed by ForceStop

	tempDir        instanceDir  // has the temporary directories of the fwatchdogs
	secretsDir     *instanceDir // has the links to the secrets; nil without Config.CacheDir
	secretsWarning sync.Once    // says that secretsDir cannot be written
}

// NewMachine returns a Machine that is not open yet.
func NewMachine(cfg Config) *Machine {
	return &Machine{
		MaxSilence: 10 * time.Second,
		cfg:        cfg,
		kills:      resource.NewOOMKills(),
		forceStop:  make(chan struct{}),
		tempDir:    instanceDir{parent: cfg.TempDir},
		secretsDir: newSecretsDir(cfg.CacheDir),
	}
}

// Open waits until the processes of a killed weir have ended, or abort is closed, and creates a temporary directory.
// Processes learn from f whether they are ready, and the latest labels of their function.
func (m *Machine) Open(f *fleet.Fleet, functions []*program.Definition, abort <-chan struct{}) error {
	m.fleet = f
	removeStaleDirectories(m.cfg.TempDir, functions, m.cfg.Log, abort)
	if m.secretsDir != nil {
		removeStaleDirectories(m.secretsDir.parent, functions, m.cfg.Log, abort)
	}
	closeInheritedOnExec()
	return m.tempDir.create()
}

// Close removes the directories. Call it when all processes have ended.
func (m *Machine) Close() {
	if m.secretsDir != nil {
		m.secretsDir.close()
	}
	m.tempDir.close()
}

// ForceStop makes processes that are stopping, now or later, kill their programs after a moment. Call it at most once.
func (m *Machine) ForceStop() { close(m.forceStop) }
