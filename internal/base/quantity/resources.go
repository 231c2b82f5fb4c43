package quantity

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/weir-run/weir/internal/base/spelling"
)

// ValidationError describes an amount of a container's limits or requests that Kubernetes rejects, or that it
// takes for something else than was meant.
type ValidationError struct {
	// Text says what is wrong and what to write. It does not repeat the amount.
	Text string
	// Fatal: Kubernetes rejects the amount, or no container can start with it.
	Fatal bool
}

// minMemoryBytes is less than any container needs.
const minMemoryBytes = 1 << 20

// CheckMemory checks an amount of memory, which is a limit or a request. It returns nil if there is no mistake.
func CheckMemory(text string, limit bool) *ValidationError {
	number, unit, valid := splitKubernetesQuantity(text)
	switch {
	case text == "":
		return nil
	case !valid:
		return &ValidationError{spelling.WithCause("expected an amount such as 128Mi or 1Gi", ExplainInvalid(text)), true}
	case unit == "m" && number > 0 && number < 1000*minMemoryBytes:
		return &ValidationError{fmt.Sprintf("m means thousandths of a byte to Kubernetes, and megabytes only to Docker: write %sMi", strings.TrimSuffix(text, "m")), limit}
	case unit == "" && number > 0 && number < minMemoryBytes:
		return &ValidationError{fmt.Sprintf("a number without a unit means bytes: write %sMi for megabytes, or %[1]sGi for gigabytes", text), limit}
	}
	return nil
}

// CheckCPU is CheckMemory for an amount of CPU.
func CheckCPU(text string) *ValidationError {
	const expected = "expected a number of cores such as 0.5, or thousandths of a core such as 500m"
	_, unit, valid := splitKubernetesQuantity(text)
	if text == "" || valid && !strings.HasPrefix(unit, "M") {
		return nil
	}
	digits, unit := splitDigitsAndUnit(text)
	if valid {
		return &ValidationError{Text: fmt.Sprintf("%s means millions of cores: write %sm for thousandths of a core", unit, digits)}
	}
	cause := ""
	if number, ok := spelling.ParseNumber(digits); ok {
		switch strings.ToLower(unit) {
		case "%":
			cause = "for this share of one core, write " + strconv.FormatFloat(number*10, 'g', 10, 64) + "m"
		case "", "core", "cores", "cpu", "cpus", "vcpu", "vcpus":
			cause = "write " + digits
		case "m", "mi", "mcpu", "millicores":
			cause = "write " + digits + "m"
		}
	}
	return &ValidationError{spelling.WithCause(expected, cause), true}
}

// ExplainInvalid returns a clause that says why an amount of bytes is invalid and what to write, such as for 40MB and
// 1g, or "". As in Docker, these units are powers of 1024.
func ExplainInvalid(text string) string {
	digits, unit := splitDigitsAndUnit(text)
	letter := strings.TrimSuffix(strings.TrimSuffix(strings.ToUpper(unit), "B"), "I")
	meant := digits + letter + "i"
	switch _, ok := spelling.ParseNumber(digits); {
	case !ok || !slices.Contains([]string{"K", "M", "G", "T"}, letter):
		return ""
	case units[unit] == 0 || unit == "K":
		return "the unit " + unit + " is not known here: write " + meant
	case digits+unit != text:
		return "it has a space: write " + digits + unit
	}
	return ""
}

// splitDigitsAndUnit returns the digits at the start of text and what follows, both without white space.
func splitDigitsAndUnit(text string) (digits, unit string) {
	text = strings.TrimSpace(text)
	unit = strings.TrimLeft(text, "0123456789.")
	digits = text[:len(text)-len(unit)]
	if len(digits) > maxLength {
		return "", text
	}
	return digits, strings.TrimSpace(unit)
}

// splitKubernetesQuantity splits a quantity of Kubernetes that is not negative.
func splitKubernetesQuantity(text string) (number float64, unit string, valid bool) {
	end := strings.LastIndexAny(text, "0123456789.") + 1
	digits, unit := text[:end], text[end:]
	number, ok := spelling.ParseNumber(digits)
	_, known := units[unit]
	known = known && unit != "K" || unit == "m" || unit == "u" || unit == "n"
	exponent := strings.ContainsAny(digits, "eE")
	return number, unit, ok && known && number >= 0 && len(digits) <= maxLength && digits == strings.TrimSpace(digits) && !(exponent && unit != "")
}
