package client

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/openfaas/faas-provider/logs"
)

const (
	// logIdleTimeout is the time after which a connection counts as broken: weir sends an empty line every 15 s.
	logIdleTimeout = time.Minute
	// maxLogMessage has room for the longest line, with each of its bytes escaped.
	maxLogMessage = 1 << 20
)

// Logs passes the log lines of the function to yield. It ignores the name and namespace of r. With r.Follow,
// it always ends with an error.
func (f Function) Logs(ctx context.Context, r logs.Request, yield func(logs.Message) error) error {
	query := url.Values{"name": {f.Name}, "instance": {r.Instance}, "tail": {strconv.Itoa(r.Tail)}, "follow": {strconv.FormatBool(r.Follow)}}
	if r.Since != nil {
		query.Set("since", r.Since.UTC().Format(time.RFC3339Nano))
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silence := time.AfterFunc(logIdleTimeout, func() { cancel(context.DeadlineExceeded) })
	defer silence.Stop()
	response, err := f.Client.send(ctx, http.MethodGet, "/system/logs?"+query.Encode(), nil)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	lines := bufio.NewScanner(response.Body)
	lines.Buffer(nil, maxLogMessage)
	for ; lines.Scan(); silence.Reset(logIdleTimeout) {
		silence.Stop() // yield may wait for a pager
		if len(lines.Bytes()) == 0 {
			continue
		}
		var m struct {
			logs.Message
			Error string // why the log ends here
		}
		if json.Unmarshal(lines.Bytes(), &m) != nil {
			return fmt.Errorf("the log of %s ends within a line: check the connection to %s, and repeat the command", f.Name, f.Client.URL)
		}
		if m.Error != "" {
			return fmt.Errorf("the log of %s ends here: %s", f.Name, m.Error)
		}
		if err := yield(m.Message); err != nil {
			return err
		}
	}
	if err := lines.Err(); err != nil {
		return f.Client.connectionError(ctx, err)
	}
	if r.Follow {
		return fmt.Errorf("%s has ended the log of %s: check that weir runs, and repeat the command", f.Client.URL, f.Name)
	}
	return nil
}
