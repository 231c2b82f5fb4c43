// Command prebuild builds the programs that tests start, so that no test's timeout races a compiler. Its arguments name
// further main packages.
package main

import (
	"log"
	"os"
	"regexp"

	"github.com/weir-run/weir/test/support/programtest"
)

func main() {
	if _, err := programtest.Prebuild(regexp.MustCompile(""), os.Args[1:]...); err != nil {
		log.Fatal(err)
	}
}
