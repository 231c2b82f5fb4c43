// Command hello runs in the pod of the tests of cluster: it responds to HTTP requests, prints
// its argument, and allocates memory on request.
package main

import (
	"fmt"
	"net/http"
	"os"
	"strconv"
)

// allocated keeps all memory in use.
var allocated [][]byte

func main() {
	if len(os.Args) > 1 {
		fmt.Println(os.Args[1])
		return
	}
	http.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		host, _ := os.Hostname()
		fmt.Fprintln(w, "hello from", host)
	})
	http.HandleFunc("/alloc", func(w http.ResponseWriter, r *http.Request) {
		mib, _ := strconv.Atoi(r.FormValue("mib"))
		for range mib {
			block := make([]byte, 1<<20)
			for i := range block {
				block[i] = 1
			}
			allocated = append(allocated, block)
		}
		fmt.Fprintln(w, "allocated", mib, "MiB")
	})
	fmt.Println("listening")
	fmt.Fprintln(os.Stderr, http.ListenAndServe(":8080", nil))
	os.Exit(1)
}
