package cli

import (
	"strings"
	"testing"
	"time"
)

func TestDurationFlagsAcceptWhatLabelsDo(t *testing.T) {
	logs, wake := newLogsCommand().Flags(), newWakeCommand().Flags()
	if err := logs.Set("since", "1d"); err != nil || logs.Lookup("since").Value.String() != (24*time.Hour).String() {
		t.Errorf("--since 1d: %v", err)
	}
	if err := wake.Set("timeout", "1,5min"); err == nil || !strings.Contains(err.Error(), `"1,5min" for "--timeout" flag: expected a duration such as 30s`) {
		t.Errorf("--timeout 1,5min: %v", err)
	}
}
