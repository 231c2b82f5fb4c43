package kube

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/kube/leases"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// asChild in the environment makes the test binary an instance of weir that the test kills.
const asChild = "WEIR_TEST_KUBECONFIG"

func childWeir() {
	p, err := New(Config{Kubeconfig: os.Getenv(asChild), Namespace: os.Getenv("WEIR_TEST_NAMESPACE"), Identity: "killed", Version: "test"})
	if err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
	go func() {
		for !p.IsLeader() {
			time.Sleep(10 * time.Millisecond)
		}
		fmt.Println("elected")
	}()
	p.Run(context.Background(), fleet.New(fleet.Config{}))
}

// The documentation promises a new leader within 15 s. The test allows more on
// a busy machine.
//
//test:slow
func TestKilledLeader(t *testing.T) {
	t.Parallel()
	p := newTestNamespace(t, kindDeployments)
	kubeconfig := p.account(t, "killed", p.namespace, append(functionRules(p.namespace, "weir"), ownRules("weir")...))
	child := exec.Command(os.Args[0])
	child.Env = append(os.Environ(), asChild+"="+kubeconfig, "WEIR_TEST_NAMESPACE="+p.namespace)
	out, err := child.StdoutPipe()
	must(t, err)
	must(t, child.Start())
	defer child.Wait()
	defer child.Process.Kill()
	line := make([]byte, 7)
	if _, err := out.Read(line); err != nil || string(line) != "elected" {
		t.Fatalf("%q, %v", line, err)
	}
	started := time.Now()
	l := p.start(t)
	// The second read shows that it has acted on the first.
	eventually(t, "the other has read the Lease twice", func() bool {
		return l.IsLeader() || len(p.audit(t, "serviceaccount:"+p.namespace+":weir", `"verb":"get"`, `"resource":"leases"`, `"name":"weir"`)) >= 2
	})
	// After LeaderLeaseDuration it may rightly have replaced a leader that got no CPU time.
	if l.IsLeader() && time.Since(started) < leases.LeaderLeaseDuration {
		t.Fatal("two leaders")
	}
	child.Process.Kill()
	killed := time.Now()
	eventually(t, "the other to become leader", l.IsLeader)
	t.Logf("%v without a leader", time.Since(killed))
}
