package queue

import "fmt"

// explainTruncation says which part of the response an encoded result lacks, and what to do. It is empty if nothing is
// missing. limit is CallbackConfig.MaxBody.
func (r *callbackResult) explainTruncation(limit int64) string {
	text, kept := "", int64(len(r.body))
	if kept < r.size {
		advice := "raise WEIR_CALLBACK_MAX_BODY (at most 8Mi)"
		if kept < limit {
			advice = "the store takes no more, whatever WEIR_CALLBACK_MAX_BODY allows: raise WEIR_ASYNC_MAX_BODY, and max_payload on external NATS servers"
		}
		text = fmt.Sprintf("the receiver gets only the first %d of %d bytes; %s", kept, r.size, advice)
	}
	if r.headerCut {
		if text != "" {
			text += "; "
		}
		text += fmt.Sprintf("the receiver does not get all headers of the response; keep them below %d KiB and %d lines", maxResultHeader>>10, maxResultLines)
	}
	return text
}
