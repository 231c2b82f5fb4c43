package child

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/openfaas/faas-provider/logs"

	"github.com/weir-run/weir/internal/base/function"
)

func TestHistoryIsBoundedAndReportsGaps(t *testing.T) {
	t.Parallel()
	var h History
	h.add("f-1", sourceStdout, "first")
	const n = 3000
	var got []string
	err := h.Read(t.Context(), logs.Request{Follow: true}, func(m logs.Message) error {
		if got = append(got, m.Text); m.Text == "first" { // a reader that is slow
			for i := range n {
				h.add("f-1", sourceStdout, fmt.Sprintf("%01000d", i))
			}
			h.Close()
		}
		return nil
	})
	if !errors.Is(err, function.ErrNotFound) || len(got) < 3 {
		t.Fatalf("%d lines, %v", len(got), err)
	}
	kept := len(got) - 2
	if kept*1000 > maxLogHistoryBytes || kept*1000 < maxLogHistoryBytes/2 || !strings.HasSuffix(got[len(got)-1], "2999") {
		t.Errorf("%d lines were kept", kept)
	}
	if !strings.Contains(got[1], fmt.Sprint(n-kept, " lines")) {
		t.Errorf("got %.100q, want the number of missing lines", got[1])
	}
}
