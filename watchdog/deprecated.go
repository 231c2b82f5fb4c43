package watchdog

// Defaults calls DefaultConfig.
//
// Deprecated: Use DefaultConfig.
func Defaults(m Mode) Config { return DefaultConfig(m) }

// Fault is another name for ConfigError.
//
// Deprecated: Use ConfigError.
type Fault = ConfigError

// fillLogDebug sets LogDebug from the LogLevel that the environment has set.
func (c *Config) fillLogDebug() {
	c.LogDebug = c.LogLevel == "debug"
	c.debugFromEnv = c.LogDebug
}

// logsDebug combines LogLevel and LogDebug. A program uses only one of them, so the one that it
// has changed decides.
func (c *Config) logsDebug() bool {
	if c.debugFromEnv {
		return c.LogLevel == "debug" && c.LogDebug
	}
	return c.LogLevel == "debug" || c.LogDebug
}

// ownsProcess combines OwnsProcess and ReapOrphans.
func (w *Watchdog) ownsProcess() bool { return w.OwnsProcess || w.ReapOrphans }
