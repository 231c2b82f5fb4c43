package main

import (
	"fmt"
	"net/http"
)

// allocated keeps all memory of alloc in use.
var allocated [][]byte

// alloc allocates mb MiB, and never frees them.
func alloc(w http.ResponseWriter, r *http.Request) {
	for range number(r, "mb") {
		allocated = append(allocated, touch(1))
	}
	identify(w.Header())
	fmt.Fprintf(w, "%d MiB\n", len(allocated))
}

// decode is like a server that downloads a photo, decodes it, and uploads the result. No guard can foresee what it needs.
func decode(w http.ResponseWriter, r *http.Request) {
	const uploadMS = 300
	var mib, downloadMS int
	if _, err := fmt.Fscan(r.Body, &mib, &downloadMS); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	pause(r, downloadMS)
	pixels := touch(mib)
	pause(r, uploadMS)
	fmt.Fprintln(w, len(pixels), pixels[0])
}

// touch allocates memory, and writes to every page, so that the kernel has to provide it.
func touch(mib int) []byte {
	const page = 4 << 10
	b := make([]byte, mib<<20)
	for i := 0; i < len(b); i += page {
		b[i] = 1
	}
	return b
}
