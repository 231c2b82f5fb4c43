package queue

import (
	"fmt"

	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// explainTruncation says which part of the response an encoded result lacks, and what to do. It is empty if nothing is
// missing. limit is callback.Config.MaxBody.
func explainTruncation(r *storage.CallbackResult, limit int64) string {
	text, kept := "", int64(len(r.Body))
	if kept < r.Size {
		advice := "raise WEIR_CALLBACK_MAX_BODY (at most 8Mi)"
		if kept < limit {
			advice = "the store takes no more, whatever WEIR_CALLBACK_MAX_BODY allows: raise WEIR_ASYNC_MAX_BODY, and max_payload on external NATS servers"
		}
		text = fmt.Sprintf("the receiver gets only the first %d of %d bytes; %s", kept, r.Size, advice)
	}
	if r.HeaderCut {
		if text != "" {
			text += "; "
		}
		text += fmt.Sprintf("the receiver does not get all headers of the response; keep them below %d KiB and %d lines", maxResultHeader>>10, maxResultLines)
	}
	return text
}
