package e2e

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"
)

// measured is printed at the end of the run.
var measured table

type table struct {
	mu   sync.Mutex
	rows [][3]string
}

// add adds a measurement, and its limit if there is one.
func (m *table) add(what, value, limit string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.rows = append(m.rows, [3]string{what, value, limit})
}

func (m *table) print() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.rows) == 0 {
		return nil
	}
	var b strings.Builder
	b.WriteString("| measurement | value | limit |\n|---|---|---|\n")
	for _, r := range m.rows {
		fmt.Fprintf(&b, "| %s | %s | %s |\n", r[0], r[1], r[2])
	}
	fmt.Print("\n", b.String(), "\n")
	if path := os.Getenv(envReport); path != "" {
		return os.WriteFile(path, []byte(b.String()), 0o644)
	}
	return nil
}

// ms formats a duration for the table.
func ms(d time.Duration) string {
	if d < 10*time.Millisecond {
		return fmt.Sprintf("%.1f ms", d.Seconds()*1e3)
	}
	return fmt.Sprintf("%.0f ms", d.Seconds()*1e3)
}

// quantile returns a quantile of a list; q = 0.5 is the median.
func quantile(all []time.Duration, q float64) time.Duration {
	if len(all) == 0 {
		return 0
	}
	all = slices.Sorted(slices.Values(all))
	return all[min(len(all)-1, int(q*float64(len(all))))]
}
