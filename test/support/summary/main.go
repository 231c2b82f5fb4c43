// Command summary reads the output of go test -json. It shows the progress and the output of
// tests that fail, and ends with the number of skipped tests for each reason.
//
// It exits with 1 if anything has failed, or if a line is not JSON. So this passes on the
// result of go test, which a pipe would lose:
//
//	{ go test -json ./... || echo FAIL; } | summary
package main

import (
	"bufio"
	"io"
	"os"
	"time"
)

// progressInterval is the time between two lines of progress.
const progressInterval = 15 * time.Second

func main() {
	if !summarize(os.Stdin, os.Stdout) {
		os.Exit(1)
	}
}

// summarize reports whether the run has passed.
func summarize(in io.Reader, out io.Writer) bool {
	lines := make(chan string)
	go sendLines(in, lines)
	r := newReport(out)
	ticker := time.NewTicker(progressInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			r.printProgress()
		case line, more := <-lines:
			if !more {
				return r.finish()
			}
			r.read(line)
		}
	}
}

func sendLines(in io.Reader, lines chan<- string) {
	defer close(lines)
	reader := bufio.NewReader(in)
	for {
		line, err := reader.ReadString('\n')
		if line != "" {
			lines <- line
		}
		if err != nil {
			return
		}
	}
}
