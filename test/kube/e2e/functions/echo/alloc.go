package main

import (
	"fmt"
	"net/http"
)

// allocated keeps all memory of alloc in use.
var allocated [][]byte

// alloc allocates mb MiB, and writes to every page, so that the kernel has to provide it. The
// memory is never freed.
func alloc(w http.ResponseWriter, r *http.Request) {
	const page = 4 << 10
	for range number(r, "mb") {
		b := make([]byte, 1<<20)
		for i := 0; i < len(b); i += page {
			b[i] = 1
		}
		allocated = append(allocated, b)
	}
	identify(w.Header())
	fmt.Fprintf(w, "%d MiB\n", len(allocated))
}
