package observe

import (
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// releaseProgram unmaps the unchanged pages of the program's file. Most were only needed to initialize packages
// that the observer does not use. The kernel maps the others again when they are next used.
func releaseProgram() {
	mappings, _ := os.ReadFile("/proc/self/smaps")
	var from, to uintptr
	readOnlyFile := false
	for line := range strings.Lines(string(mappings)) {
		switch f := strings.Fields(line); {
		case len(f) >= 5 && !strings.HasSuffix(f[0], ":"):
			_, err := fmt.Sscanf(f[0], "%x-%x", &from, &to)
			readOnlyFile = err == nil && (f[1] == "r-xp" || f[1] == "r--p") && f[4] != "0"
		case readOnlyFile && len(f) == 3 && f[0] == "Anonymous:" && f[1] == "0":
			_, _, _ = unix.Syscall(unix.SYS_MADVISE, from, to-from, unix.MADV_DONTNEED)
		}
	}
}
