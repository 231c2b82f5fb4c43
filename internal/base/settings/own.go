package settings

import (
	"os"
	"reflect"
	"strings"
	"sync"

	"github.com/kelseyhightower/envconfig"
)

// environLock is held while LoadFromProcessEnv changes the environment of this process.
var environLock sync.Mutex

// LoadFromProcessEnv is Load for the settings of this process: envconfig reads them from its environment. env has that
// environment, and what the command line changes in it.
//
// envconfig knows one name for each setting, PREFIX_NAME. If the value comes from an alias or a flag, that variable is set
// until LoadFromProcessEnv returns. So call it before anything else is started.
func LoadFromProcessEnv(spec any, prefix string, lowerCase bool, env map[string]string) (used map[string]Variable, invalid []*Error) {
	environLock.Lock()
	defer environLock.Unlock()
	fields := findFields(spec, prefix, lowerCase, env)
	// envconfig gets a struct of Decoders without tags. With a tag, it would take a handler's PORT for PREFIX_PORT.
	var decoders []reflect.StructField
	for _, f := range fields {
		name := strings.ToUpper(f.Names[0])
		decoders = append(decoders, reflect.StructField{Name: name, Type: reflect.TypeFor[envconfig.Decoder]()})
		if variable := prefix + "_" + name; os.Getenv(variable) != f.variable.Value {
			restore, err := setenv(variable, f.variable.Value)
			f.err = err
			defer restore()
		}
	}
	target := reflect.New(reflect.StructOf(decoders))
	for i, f := range fields {
		target.Elem().Field(i).Set(reflect.ValueOf(f))
	}
	if err := envconfig.Process(prefix, target.Interface()); err != nil {
		panic(err) // each field keeps its own error
	}
	return results(fields)
}

// setenv sets a variable of this process until restore is called.
func setenv(name, value string) (restore func(), err error) {
	before, wasSet := os.LookupEnv(name)
	if os.Setenv(name, value) != nil {
		return func() {}, errZeroByte
	}
	return func() {
		if wasSet { // Unsetenv would move the variable to the end of os.Environ
			_ = os.Setenv(name, before)
		} else {
			_ = os.Unsetenv(name)
		}
	}, nil
}
