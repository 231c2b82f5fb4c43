package resource

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

const mib = 1 << 20

// helper is a child process that runs this test binary. It opens descriptors, may start
// a child of its own, and reads sources on request.
type helper struct {
	pid   int
	child int // pid of its child, or 0
	in    io.Writer
	out   *bufio.Reader
}

// helperVar is the environment variable with the numbers of descriptors that a helper
// and its child open.
const helperVar = "RESOURCE_TEST_HELPER"

// startHelper starts a helper with this number of open descriptors. Unless
// childDescriptors is 0, the helper starts a child with that number.
func startHelper(t testing.TB, descriptors, childDescriptors int) *helper {
	t.Helper()
	return startHelperIn(t, `exec "$0" "$@"`, descriptors, childDescriptors)
}

// startHelperIn starts a helper with a shell script, which must exec "$0" "$@".
func startHelperIn(t testing.TB, script string, descriptors, childDescriptors int) *helper {
	t.Helper()
	cmd := exec.Command("sh", "-ec", script, os.Args[0], "-test.run=^TestHelper$")
	// Otherwise the race detector sleeps for a second at exit.
	cmd.Env = append(os.Environ(), fmt.Sprintf("%s=%d %d", helperVar, descriptors, childDescriptors), "GORACE=atexit_sleep_ms=0")
	cmd.Stderr = os.Stderr
	stdin, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	h := &helper{pid: cmd.Process.Pid, in: stdin, out: bufio.NewReader(stdout)}
	timeout := time.AfterFunc(time.Minute, func() { cmd.Process.Kill() })
	t.Cleanup(func() {
		stdin.Close() // ends the helper
		if err := cmd.Wait(); err != nil {
			t.Errorf("helper: %v", err)
		}
		timeout.Stop()
	})
	line, err := h.out.ReadString('\n')
	if err != nil {
		t.Fatalf("helper: %v", err)
	}
	if _, err := fmt.Sscanf(line, "ready %d", &h.child); err != nil {
		t.Fatalf("helper wrote %q", line)
	}
	return h
}

// helperResult is written by a helper for each line that it reads.
type helperResult struct {
	Samples [][2]uint64
	Error   string
}

// read makes the helper read a source. If name is a number, the helper allocates that
// many bytes instead.
func (h *helper) read(t *testing.T, name string) (samples []Sample) {
	t.Helper()
	if _, err := fmt.Fprintln(h.in, name); err != nil {
		t.Fatal(err)
	}
	line, err := h.out.ReadBytes('\n')
	if err != nil {
		t.Fatalf("helper: %v", err)
	}
	var result helperResult
	if err := json.Unmarshal(line, &result); err != nil {
		t.Fatalf("helper wrote %q", line)
	}
	if result.Error != "" {
		t.Fatalf("helper: %s", result.Error)
	}
	for _, s := range result.Samples {
		samples = append(samples, Sample{s[0], s[1]})
	}
	return samples
}

// TestHelper is the main function of a helper.
func TestHelper(t *testing.T) {
	var descriptors, childDescriptors, child int
	if _, err := fmt.Sscanf(os.Getenv(helperVar), "%d %d", &descriptors, &childDescriptors); err != nil {
		t.Skip("run by other tests")
	}
	for range descriptors {
		f, err := os.Open(os.DevNull)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
	}
	if childDescriptors > 0 {
		child = startHelper(t, childDescriptors, 0).pid
	}
	fmt.Println("ready", child)
	root := newHostFS()
	sources := map[string]Source{"memory": newMemorySource(root), "pids": newPidsSource(root)}
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		var result helperResult
		if n, err := strconv.Atoi(in.Text()); err == nil {
			// Not on the heap, where the race detector would double the usage.
			if _, err := unix.Mmap(-1, 0, n, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE|unix.MAP_POPULATE); err != nil {
				t.Fatal(err)
			}
		} else if samples, err := sources[in.Text()].Read(nil); err != nil {
			result.Error = err.Error()
		} else {
			for _, s := range samples {
				result.Samples = append(result.Samples, [2]uint64{s.Used, s.Limit})
			}
		}
		line, err := json.Marshal(result)
		if err != nil {
			t.Fatal(err)
		}
		fmt.Printf("%s\n", line)
	}
}

// needDescriptors skips the test if this process cannot open n descriptors.
func needDescriptors(t testing.TB, n uint64) {
	t.Helper()
	var r syscall.Rlimit
	if err := syscall.Getrlimit(unix.RLIMIT_NOFILE, &r); err != nil {
		t.Fatal(err)
	}
	if r.Cur < n {
		t.Skipf("can only open %d descriptors, %d are needed", r.Cur, n)
	}
}
