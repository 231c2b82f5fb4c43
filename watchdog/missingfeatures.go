package watchdog

import (
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/weir-run/weir/internal/base/settings"
)

// The issuers of tokens that OpenFaaS's middleware asks, without and with jwt_auth_local.
const defaultIssuer, localIssuer = "http://gateway.openfaas:8080", "http://127.0.0.1:8000"

// checkMissingFeatures refuses the settings of of-watchdog that protect a function, and that fwatchdog lacks. It returns an
// error only for a feature that is on. FromEnv does not call it, so that the rest of a stack file still runs.
func (c *Config) checkMissingFeatures() []error {
	if len(c.Command) > 0 && slices.Contains([]string{"fwatchdog", "of-watchdog"}, filepath.Base(c.Command[0])) { // it gets the settings
		return nil
	}
	env := settings.ParseEnviron(c.Environ)
	if c.Mode == ModeClassic { // classic-watchdog has neither a login nor one_shot
		return []error{c.checkIssuer(env)}
	}
	return []error{c.checkIssuer(env), checkOAuthLogin(env), checkOneShot(env)}
}

// checkOAuthLogin looks for three settings that the login requires: a handler may have its own oauth_enabled.
func checkOAuthLogin(env map[string]string) error {
	enabled, _ := strconv.ParseBool(env["oauth_enabled"])
	if !enabled || env["oauth_base_url"] == "" || env["oauth_signing_key"] == "" {
		return nil
	}
	return settings.NewError("oauth_enabled", env["oauth_enabled"], "false, because fwatchdog lacks of-watchdog's OAuth login, and the function would be public. "+
		"Keep of-watchdog for this function, or protect it with a login proxy or weir/keys and then remove oauth_enabled")
}

// checkOneShot knows only the two spellings that turn the feature on in of-watchdog.
func checkOneShot(env map[string]string) error {
	if env["one_shot"] != "true" && env["one_shot"] != "1" {
		return nil
	}
	return settings.NewError("one_shot", env["one_shot"], "false, because fwatchdog does not exit after one request, and a caller would find the files of the last one. "+
		"Keep of-watchdog for this function, or remove one_shot")
}

// checkIssuer accepts the issuer that fwatchdog asks anyway.
func (c *Config) checkIssuer(env map[string]string) error {
	asked := defaultIssuer
	if c.JWTAuthLocal {
		asked = localIssuer
	}
	issuer := env["jwt_auth_issuer"]
	if !c.JWTAuth || issuer == "" || strings.TrimRight(issuer, "/") == asked {
		return nil
	}
	return settings.NewError("jwt_auth_issuer", issuer, "no value, because fwatchdog would accept the tokens of "+asked+" instead. "+
		"Keep OpenFaaS's watchdog for this function, or protect it with weir/keys and then remove jwt_auth")
}
