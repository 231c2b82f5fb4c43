// Package quantity parses amounts of bytes for both programs.
package quantity

import (
	"errors"
	"math/big"
	"strings"
)

// ErrInvalid describes valid amounts.
var ErrInvalid = errors.New("a number of bytes such as 1048576, 512Mi or 1G")

var units = map[string]int64{
	"": 1, "k": 1e3, "K": 1e3, "M": 1e6, "G": 1e9, "T": 1e12, "P": 1e15, "E": 1e18,
	"Ki": 1 << 10, "Mi": 1 << 20, "Gi": 1 << 30, "Ti": 1 << 40, "Pi": 1 << 50, "Ei": 1 << 60,
}

// maxLength and maxExponentLength limit the effort for long numbers.
const (
	maxLength         = 64
	maxExponentLength = len("e+18")
)

// Parse accepts the quantities of Kubernetes, such as 1048576, 512Mi, 1.5G, 129e6 and
// 1000m, and also K for 1000. It rounds up. The amount is 0 or more.
func Parse(text string) (int64, error) {
	end := strings.LastIndexAny(text, "0123456789.") + 1
	number, unit := text[:end], text[end:]
	unit, milli := strings.CutPrefix(unit, "m")
	factor, known := units[unit]
	exponent := strings.IndexAny(number, "eE")
	switch {
	case !known, milli && unit != "", len(number) > maxLength, strings.Trim(number, "0123456789.eE+-") != "",
		exponent >= 0 && (unit != "" || milli || len(number)-exponent > maxExponentLength):
		return 0, ErrInvalid
	}
	amount, ok := new(big.Rat).SetString(number)
	if !ok || amount.Sign() < 0 {
		return 0, ErrInvalid
	}
	amount.Mul(amount, new(big.Rat).SetInt64(factor))
	if milli {
		amount.Quo(amount, big.NewRat(1000, 1))
	}
	if amount.Sign() > 0 && amount.Cmp(big.NewRat(1, 1)) < 0 {
		return 0, ErrInvalid // less than a byte: probably a ratio, or milli by mistake
	}
	bytes, rest := new(big.Int).QuoRem(amount.Num(), amount.Denom(), new(big.Int))
	if rest.Sign() > 0 {
		bytes.Add(bytes, big.NewInt(1))
	}
	if !bytes.IsInt64() {
		return 0, ErrInvalid
	}
	return bytes.Int64(), nil
}
