package gateway

import (
	"fmt"
	"os"
	"regexp"
	"testing"

	"github.com/weir-run/weir/internal/scale/dispatch"
)

// TestResponses: every reason of package dispatch has the documented response.
func TestResponses(t *testing.T) {
	for reason, want := range map[dispatch.Reason][2]int{
		"stopping": {503, 1}, "gone": {404, 0}, "stopped": {503, 0}, "hold_requests": {503, 1}, "hold_bytes": {503, 1},
		"not_woken": {503, 5}, "not_started": {503, 5}, "dependency": {503, 5}, "full": {503, 1}, "share": {503, 1}, "room": {503, 5},
	} {
		got := ErrorResponseFor(nil, fmt.Errorf("wrapped: %w", &dispatch.Error{Reason: reason, Text: "100% text"}))
		if *got != (ErrorResponse{Status: want[0], Reason: string(reason), Text: "100% text", RetryAfter: want[1]}) {
			t.Errorf("%s: %+v", reason, got)
		}
	}
	source, err := os.ReadFile("../dispatch/errors.go")
	if err != nil {
		t.Fatal(err)
	}
	for _, found := range regexp.MustCompile(`Reason = "(\w+)"`).FindAllSubmatch(source, -1) {
		if _, ok := responsesByReason[dispatch.Reason(found[1])]; !ok {
			t.Errorf("the reason %s has no response", found[1])
		}
	}
}
