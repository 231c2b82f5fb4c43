// Package settings reads the environment variables of both programs into a struct. Each setting is a field with these
// tags:
//
//	envconfig  name, without the prefix
//	alias      second name
//	default    default, as a user would write it
//	oneof      valid words, separated by commas
//	min, max   valid range
//	desc       description for weir's help and documentation; words in single quotes are code
package settings

import (
	"encoding"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/mask"
	"github.com/weir-run/weir/internal/base/quantity"
	"github.com/weir-run/weir/internal/base/spelling"
)

// Setting is a field of a struct of settings.
type Setting struct {
	Names []string // in lower case, without the prefix
	reflect.StructField
}

// List returns the settings of the struct that spec points to, in the order of its fields.
func List(spec any) []Setting { return list(reflect.TypeOf(spec).Elem()) }

func list(t reflect.Type) []Setting {
	all := make([]Setting, 0, 64)
	for i := range t.NumField() {
		f := t.Field(i)
		if f.Anonymous {
			all = append(all, list(f.Type)...)
		} else if name := f.Tag.Get("envconfig"); name != "" {
			names := strings.Fields(strings.ToLower(name + " " + f.Tag.Get("alias")))
			all = append(all, Setting{names, f})
		}
	}
	return all
}

// ParseEnviron returns the variables in environ, which has the format of os.Environ. If a
// name occurs twice, the last value is used, as in os/exec.
func ParseEnviron(environ []string) map[string]string {
	env := make(map[string]string, len(environ))
	for _, entry := range environ {
		if name, value, ok := strings.Cut(entry, "="); ok {
			env[name] = value
		}
	}
	return env
}

// Variable is an environment variable that sets a setting.
type Variable struct{ Name, Value string }

// Error reports an invalid setting.
type Error struct {
	Name     string // of the variable, or of the setting if none is set
	Value    string // "" if the setting is missing
	Expected string // describes valid values
}

// NewError returns an Error with all fields set.
func NewError(name, value, expected string) *Error {
	return &Error{Name: name, Value: value, Expected: expected}
}

// maxErrorValueLength is the maximum length in bytes of a value in an error message.
const maxErrorValueLength = 100

func (e *Error) Error() string {
	if e.Value == "" {
		return fmt.Sprintf("%s is not set: expected %s", e.Name, e.Expected)
	}
	value, more := mask.Secrets(e.Value), ""
	if len(value) > maxErrorValueLength {
		value, more = value[:maxErrorValueLength], "…"
	}
	return fmt.Sprintf("%s=%q%s: expected %s", e.Name, value, more, e.Expected)
}

// Load sets the fields of the struct that spec points to. Variables are named PREFIX_NAME;
// with lowerCase also name, as in OpenFaaS. An empty variable is the same as an unset one.
//
// Load returns the variables that it used, by the first name of their setting, and all
// invalid ones. Their settings have the default.
//
// Load neither reads nor changes the environment of this process. For that, see LoadFromProcessEnv.
func Load(spec any, prefix string, lowerCase bool, env map[string]string) (used map[string]Variable, invalid []*Error) {
	fields := findFields(spec, prefix, lowerCase, env)
	for _, f := range fields {
		_ = f.Decode(f.variable.Value) // always nil
	}
	return results(fields)
}

// field is the envconfig.Decoder of one setting.
type field struct {
	Setting
	value    reflect.Value
	variable Variable // zero if none is set
	err      error
}

// findFields gives each field of spec its default, and finds the variable that sets it.
func findFields(spec any, prefix string, lowerCase bool, env map[string]string) (fields []*field) {
	for _, s := range List(spec) {
		f := &field{Setting: s, value: reflect.ValueOf(spec).Elem().FieldByName(s.Name)}
		if err := f.set(s.Tag.Get("default")); err != nil {
			panic(fmt.Sprintf("settings: default of %s: expected %v", s.Names[0], err))
		}
		f.variable, _ = s.find(env, prefix, lowerCase)
		fields = append(fields, f)
	}
	return fields
}

// Decode keeps its error, because envconfig would stop at the first, and a user should see all mistakes at once.
func (f *field) Decode(text string) error {
	if text != "" && f.err == nil {
		f.err = f.set(text)
	}
	return nil
}

func results(fields []*field) (used map[string]Variable, invalid []*Error) {
	used = map[string]Variable{}
	for _, f := range fields {
		if f.variable.Name != "" {
			used[f.Names[0]] = f.variable
		}
		if f.err != nil {
			invalid = append(invalid, NewError(f.variable.Name, f.variable.Value, f.err.Error()))
		}
	}
	return used, invalid
}

// find returns the first variable that is set. For a bool with two names, this is the first
// that is not false.
func (s *Setting) find(env map[string]string, prefix string, lowerCase bool) (first Variable, ok bool) {
	names := make([]string, len(s.Names))
	for i, name := range s.Names {
		names[i] = prefix + "_" + strings.ToUpper(name)
	}
	for _, names := range [][]string{names, s.Names} {
		for _, name := range names {
			v := Variable{name, env[name]}
			if v.Value == "" || isServiceLink(v) {
				continue
			}
			if isTrue, valid := spelling.ParseBool(v.Value); s.Type.Kind() != reflect.Bool || !valid || isTrue {
				return v, true
			}
			if !ok {
				first, ok = v, true
			}
		}
		if ok || !lowerCase {
			break
		}
	}
	return first, ok
}

// WatchdogPrefix is the prefix of the upper-case names of fwatchdog's settings.
const WatchdogPrefix = "WATCHDOG"

// Lookup returns the variable that fwatchdog reads for the setting with these names. It is empty if none is set.
func Lookup(env map[string]string, names ...string) Variable {
	v, _ := (&Setting{names, reflect.StructField{Type: reflect.TypeFor[string]()}}).find(env, WatchdogPrefix, true)
	return v
}

// isServiceLink reports whether Kubernetes has set a variable such as WATCHDOG_PORT, because
// there is a Service called watchdog.
func isServiceLink(v Variable) bool {
	protocol, _, ok := strings.Cut(v.Value, "://")
	return ok && strings.HasSuffix(v.Name, "_PORT") && slices.Contains([]string{"tcp", "udp", "sctp"}, protocol)
}

var errZeroByte = errors.New("text without a zero byte")

// set stores a value if it is valid. "" is the zero value. The error describes valid values.
func (f *field) set(text string) error {
	if strings.ContainsRune(text, 0) {
		return errZeroByte
	}
	if n, err := strconv.Atoi(text); err == nil && f.Type.Kind() == reflect.Int {
		text = strconv.Itoa(n) // for oneof: 03 is 3
	}
	if words := f.Tag.Get("oneof"); words != "" && !slices.Contains(strings.Split(words, ","), text) {
		return errors.New("one of " + strings.ReplaceAll(words, ",", ", "))
	}
	parsed := reflect.New(f.Type)
	if unmarshaler, ok := parsed.Interface().(encoding.TextUnmarshaler); ok {
		err := unmarshaler.UnmarshalText([]byte(text))
		if err == nil {
			f.value.Set(parsed.Elem())
		}
		return err
	}
	switch f.Type.Kind() {
	case reflect.String:
		f.value.SetString(text)
	case reflect.Bool:
		isTrue, ok := spelling.ParseBool(text)
		if !ok && text != "" {
			return errors.New("true or false, yes or no, on or off")
		}
		f.value.SetBool(isTrue)
	default:
		n, err := f.parseNumber(text)
		if err == nil && text != "" {
			err = f.checkRange(n)
		}
		if err != nil {
			return err
		}
		f.value.SetInt(n)
	}
	return nil
}

// parseNumber parses a duration (in nanoseconds), an int64 (a number of bytes) or an int.
func (s *Setting) parseNumber(text string) (int64, error) {
	switch {
	case text == "":
		return 0, nil
	case s.Type == reflect.TypeFor[time.Duration]():
		d, err := ParseDuration(text)
		return int64(d), err
	case s.Type.Kind() == reflect.Int64:
		n, err := quantity.Parse(text)
		if n >= maxNumber {
			err = quantity.ErrInvalid
		} else if err != nil {
			err = errors.New(spelling.WithCause(err.Error(), quantity.ExplainInvalid(text)))
		}
		return n, err
	}
	n, err := strconv.ParseInt(text, 10, 32)
	if err != nil {
		return 0, errors.New("a whole number of at most 2147483647")
	}
	return n, nil
}

func (s *Setting) checkRange(n int64) error {
	low, high := s.Tag.Get("min"), s.Tag.Get("max")
	least, _ := s.parseNumber(low)
	most, _ := s.parseNumber(high)
	switch {
	case low == "" || n >= least && (high == "" || n <= most):
		return nil
	case high == "":
		return errors.New("at least " + low)
	}
	return errors.New(low + " to " + high)
}

// maxNumber is half of the maximum of int64, so that the sum of two values cannot overflow.
const maxNumber = 1 << 62

// ParseDuration accepts what spelling.ParseDuration does unless it is negative, and off for 0.
func ParseDuration(text string) (time.Duration, error) {
	if strings.EqualFold(strings.TrimSpace(text), "off") {
		return 0, nil
	}
	d, ok := spelling.ParseDuration(text)
	if !ok || d < 0 || d > maxNumber {
		return 0, errors.New("seconds such as 30, or a duration such as 1m30s, not negative")
	}
	return d, nil
}

// UnknownVariables returns the variables with the prefix that are not settings, with the setting
// that was probably meant or "".
func UnknownVariables(spec any, prefix string, env map[string]string) (suggestionByName map[string]string) {
	var known []string
	for _, s := range List(spec) {
		for _, name := range s.Names {
			known = append(known, prefix+"_"+strings.ToUpper(name))
		}
	}
	unknown := map[string]string{}
	for name := range env {
		if strings.HasPrefix(name, prefix+"_") && !slices.Contains(known, name) && !spelling.IsServiceLink(name) {
			unknown[name] = spelling.Suggest(name, known)
		}
	}
	return unknown
}
