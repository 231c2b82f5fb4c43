package settings

import (
	"math"
	"reflect"
	"strconv"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/quantity"
)

// ClampNumbers replaces the numbers in env that fit into 64 bits but are too large for Load, with the
// largest that Load accepts. Such a number means "no limit". Settings that have a maximum or a
// list of values are left as they are.
func ClampNumbers(spec any, prefix string, env map[string]string) {
	for _, s := range List(spec) {
		if s.Tag.Get("max") != "" || s.Tag.Get("oneof") != "" {
			continue
		}
		name := prefix + "_" + strings.ToUpper(s.Names[0])
		switch s.Type {
		case reflect.TypeFor[int]():
			if n, err := strconv.ParseInt(env[name], 10, 64); err == nil && n > math.MaxInt32 {
				env[name] = strconv.Itoa(math.MaxInt32)
			}
		case reflect.TypeFor[int64]():
			if n, err := quantity.Parse(env[name]); err == nil && n >= maxNumber {
				env[name] = strconv.FormatInt(maxNumber-1, 10)
			}
		case reflect.TypeFor[time.Duration]():
			if d, err := time.ParseDuration(env[name]); err == nil && d > maxNumber {
				env[name] = time.Duration(maxNumber - 1).String()
			}
		}
	}
}
