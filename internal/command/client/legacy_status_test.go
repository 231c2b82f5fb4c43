package client

import (
	"encoding/json"
	"slices"
	"testing"
)

func TestDescriptionOfOlderWeir(t *testing.T) {
	var d Description
	if err := json.Unmarshal([]byte(`{"missing": "StartFailed: at noon: exit status 3", "pods": [
		{"lastExit": "exit status 3; last output: a | b"},
		{"lastExit": "exit status 3; last output: a | b", "exit": "exit status 3", "lastOutput": ["a | b"]}]}`), &d); err != nil {
		t.Fatal(err)
	}
	d.fillFromLegacy()
	if older := d.Pods[0]; d.MissingReason != "StartFailed" || older.Exit != "exit status 3" || !slices.Equal(older.LastOutput, []string{"a", "b"}) {
		t.Errorf("got %+v, want the reason, the exit and two lines from the sentences", d)
	}
	if got := d.Pods[1].LastOutput; !slices.Equal(got, []string{"a | b"}) {
		t.Errorf("got %q, want the one line of lastOutput", got)
	}
}
