// Command programs builds the programs that tests start, for the GOARCH in its argument, and prints their paths
// in the checkout. The guest has no compiler.
package main

import (
	"fmt"
	"log"
	"os"
	"regexp"

	"github.com/weir-run/weir/test/support/programtest"
)

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: programs GOARCH")
	}
	if err := os.Setenv("GOARCH", os.Args[1]); err != nil {
		log.Fatal(err)
	}
	paths, err := programtest.Prebuild(regexp.MustCompile(os.Getenv("GUEST_PROGRAMS")))
	if err != nil {
		log.Fatal(err)
	}
	for _, path := range paths {
		fmt.Println(path)
	}
}
