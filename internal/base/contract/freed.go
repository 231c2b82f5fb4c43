package contract

import "fmt"

// FormatFreedMemory writes the sizes of an EventHibernated for people, such as "26 of 348 MiB".
func FormatFreedMemory(bytes, total int64) string {
	const mib = 1 << 20
	decimals := 0
	if total < 10*mib {
		decimals = 1
	}
	return fmt.Sprintf("%.*f of %.*f MiB", decimals, float64(bytes)/mib, decimals, float64(total)/mib)
}
