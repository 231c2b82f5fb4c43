package repo_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/base/contract"
)

// TestAlertsNameEveryResource: the chart cannot read the list in package contract.
func TestAlertsNameEveryResource(t *testing.T) {
	text, err := os.ReadFile(filepath.Join(root, "chart/monitoring/alerts.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	var all []string
	for r := range contract.Resources() {
		all = append(all, string(r))
	}
	lists := regexp.MustCompile(`=~"(memory\|[^"]*)"`).FindAllStringSubmatch(string(text), -1)
	if len(lists) == 0 {
		t.Fatal("no alert selects the resources")
	}
	for _, list := range lists {
		if want := strings.Join(all, "|"); list[1] != want {
			t.Errorf("an alert selects %s, want %s", list[1], want)
		}
	}
}
