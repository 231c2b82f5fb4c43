package install_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

func readPage(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(programtest.File(name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// TestBurstOfThePodGuide sends the burst of docs/start/pod.md to a fwatchdog outside a pod, and expects the output that it shows.
func TestBurstOfThePodGuide(t *testing.T) {
	if _, err := exec.LookPath("curl"); err != nil {
		t.Skip("curl is not installed")
	}
	t.Parallel()
	page := readPage(t, "docs/start/pod.md")
	if !strings.Contains(page, "```dockerfile\n"+readPage(t, "examples/limit/Dockerfile")+"```") {
		t.Error("the page does not show examples/limit/Dockerfile")
	}
	_, section, _ := strings.Cut(page, "\n## Send a burst\n")
	blocks := regexp.MustCompile("(?s)```\\w+\n(.*?)```").FindAllStringSubmatch(section, 2)
	if len(blocks) != 2 {
		t.Fatal("the page lacks the commands of the burst, or their output")
	}
	burst, want := blocks[0][1], blocks[1][1]

	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "hold"), []byte("while [ -e hold ]; do sleep 0.05; done"), 0o644); err != nil {
		t.Fatal(err)
	}
	shell := func(script string, replacements ...string) *exec.Cmd {
		cmd := exec.Command("sh", "-c", strings.NewReplacer(replacements...).Replace(script))
		cmd.Dir, cmd.Env = dir, []string{"PATH=" + os.Getenv("PATH")}
		return cmd
	}
	server := shell(`max_inflight=2 fprocess='sh hold' exec "$BUILT"`)
	w := programtest.StartWatchdogBy(t, server, "BUILT="+programtest.BuildFwatchdog(t), "listen_address=127.0.0.1").Ready()

	cmd := shell(burst, "localhost:8080", w.Addr, "localhost:8081/metrics", w.MetricsURL, "kubectl wait", "read _ #", "wait $!", "rm hold; wait $!")
	input, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	client := programtest.Start(t, cmd)
	rejections, _, _ := strings.Cut(want, "ready")
	client.WaitLog(rejections)
	input.Close()
	client.Wait()
	if got := client.FinalLog(); got != want {
		t.Errorf("the commands printed:\n%sthe page shows:\n%s", got, want)
	}
}

// TestHelpNamesLimits compares fwatchdog --help with the generated table of settings.
func TestHelpNamesLimits(t *testing.T) {
	t.Parallel()
	help, err := exec.Command(programtest.BuildFwatchdog(t), "--help").CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, help)
	}
	table := readPage(t, "docs/reference/fwatchdog-settings.md")
	for _, name := range []string{"max_inflight", "max_queue", "max_memory", "max_pids", "max_fds", "min_disk"} {
		row := regexp.MustCompile("(?m)^\\| `" + name + "` \\|[^|]+\\| `(.+?)`").FindStringSubmatch(table)
		if row == nil {
			t.Errorf("docs/reference/fwatchdog-settings.md has no default of %s", name)
		} else if want := name + "=" + row[1] + " "; !strings.Contains(string(help), want) {
			t.Errorf("the help lacks %q", want)
		}
	}
}
