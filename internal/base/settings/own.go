package settings

import (
	"os"
	"strings"
	"sync"

	"github.com/kelseyhightower/envconfig"
)

// environLock is held while LoadFromProcessEnv changes the environment of this process.
var environLock sync.Mutex

// LoadFromProcessEnv is Load for the settings of this process: envconfig reads them from its environment, and applies the
// defaults. env has that environment, and what the command line changes in it.
//
// envconfig knows no aliases and no values such as 2Mi, stops at the first error, and would take a handler's PORT
// for PREFIX_PORT. Where it would go wrong, LoadFromProcessEnv sets PREFIX_NAME until it returns. So call it before anything
// else is started.
func LoadFromProcessEnv(spec any, prefix string, lowerCase bool, env map[string]string) (used map[string]Variable, invalid []*Error) {
	environLock.Lock()
	defer environLock.Unlock()
	corrections := map[string]string{}
	used, invalid = resolveValues(spec, prefix, lowerCase, env, func(s Setting, text string) {
		if found, ok := s.envconfigValue(prefix); !ok || found != text {
			corrections[prefix+"_"+strings.ToUpper(s.Names[0])] = text
		}
	})
	for name, text := range corrections {
		restore := setenv(name, text)
		defer restore()
	}
	if err := envconfig.Process(prefix, spec); err != nil {
		panic(err) // resolveValues has checked all values
	}
	return used, invalid
}

// envconfigValue returns the text that envconfig finds for the setting without help.
func (s *Setting) envconfigValue(prefix string) (text string, ok bool) {
	name := strings.ToUpper(s.Names[0])
	for _, variable := range []string{prefix + "_" + name, name} {
		if text, ok := os.LookupEnv(variable); ok {
			return text, true
		}
	}
	text = s.Tag.Get("default")
	return text, text != ""
}

// setenv sets a variable of this process until restore is called.
func setenv(name, value string) (restore func()) {
	before, wasSet := os.LookupEnv(name)
	if err := os.Setenv(name, value); err != nil {
		panic(err) // resolveValues has checked the value
	}
	return func() {
		if wasSet { // Unsetenv would move the variable to the end of os.Environ
			_ = os.Setenv(name, before)
		} else {
			_ = os.Unsetenv(name)
		}
	}
}
