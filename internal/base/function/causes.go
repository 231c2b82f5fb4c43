package function

import (
	"slices"
	"strings"
	"unicode"

	"github.com/weir-run/weir/internal/base/spelling"
)

// invalidValueCause returns a clause that says why a value of one of weir's keys is invalid and what to do, or "" if the
// description of valid values says it all.
func invalidValueCause(weirKey string, v rawValue) string {
	name := strings.TrimPrefix(weirKey, weirPrefix)
	number, isNumber := spelling.ParseNumber(v.text)
	_, isDuration := spelling.ParseDuration(v.text)
	on, isBool := spelling.ParseBool(v.text)
	isOff := isBool && !on
	switch name {
	case "zero":
		if isDuration {
			return "the idle time belongs in weir/zero-after"
		}
	case "zero-after":
		if isOff || slices.Contains([]string{"never", "none"}, strings.ToLower(v.text)) {
			return "to keep the function running, set weir/zero to false"
		}
	case "sessions":
		if isBool && on {
			return "write how long an unused session lasts, such as 30m"
		}
	case "async-rate":
		if isNumber && number > 0 {
			return "for calls in a second, write " + truncate(v.text) + "/s"
		}
	case "target":
		if strings.HasSuffix(v.text, "%") {
			return "a percentage of the target belongs in weir/target-proportion"
		}
	case "target-proportion":
		if isNumber && number > 1 && number <= 100 {
			return "for a percentage, write " + truncate(v.text) + "%"
		}
	}
	return ""
}

// keyAliases are what people who know other autoscalers call weir's keys, without separators.
var keyAliases = map[string]string{
	"minreplicas": "min", "minscale": "min", "scalemin": "min", "maxreplicas": "max", "maxscale": "max", "scalemax": "max",
	"scaletozero": "zero", "scalezero": "zero", "zeroduration": "zero-after", "idletimeout": "zero-after", "idle": "zero-after",
	"workinghours": "awake", "runninghours": "awake", "hours": "awake", "waitingpage": "page", "maintenancepage": "page",
	"sticky": "sessions", "stickysessions": "sessions", "affinity": "sessions", "sessionaffinity": "sessions",
	"key": "keys", "apikey": "keys", "apikeys": "keys", "accesskey": "keys", "accesskeys": "keys", "keyhash": "keys", "keyhashes": "keys",
}

// keyForAlias returns the key that an unknown one of weir stands for, or "".
func keyForAlias(key string) string {
	name, own := strings.CutPrefix(strings.ToLower(key), weirPrefix)
	if meant := keyAliases[strings.Map(lowerLettersOnly, name)]; own && meant != "" {
		return weirPrefix + meant
	}
	return ""
}

func lowerLettersOnly(r rune) rune {
	if r < 'a' || r > 'z' {
		return -1
	}
	return r
}

// stripInvisible removes white space and invisible characters.
func stripInvisible(text string) string {
	return strings.Map(func(r rune) rune {
		if r <= ' ' || unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) {
			return -1
		}
		return r
	}, text)
}
