package main

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"strconv"
	"strings"
	"time"
)

// The case "async dataset" compares weir calls submit with a plain parallel client, which reads no results.

// datasetSlots is how many calls run at once.
const datasetSlots = 64

func asyncDataset(ctx context.Context, s settings, r *report) error {
	rows := [][]string{{"calls", "records", "plain client, records/s", "weir calls submit, records/s", "ratio"}}
	for _, load := range []struct {
		callTime time.Duration
		records  int
	}{{100 * time.Millisecond, 10_000}, {0, 30_000}} {
		var rates [2]float64
		for i, client := range []datasetClient{plainDatasetClient, s.submitDatasetClient} {
			took, err := s.processDataset(ctx, client, load.callTime, load.records)
			if err != nil {
				return err
			}
			rates[i] = float64(load.records) / took.Seconds()
		}
		ratio := fmt.Sprintf("%.2f", rates[1]/rates[0])
		rows = append(rows, []string{load.callTime.String(), strconv.Itoa(load.records), fmt.Sprintf("%.0f", rates[0]), fmt.Sprintf("%.0f", rates[1]), ratio})
		if load.callTime > 0 {
			r.addRequirement("rate of weir calls submit with calls of 100 ms, relative to a plain client", "≥ 0.9", ratio, rates[1] >= 0.9*rates[0])
		}
	}
	r.addTable(rows)
	return nil
}

// A datasetClient returns when all records have been processed.
type datasetClient func(ctx context.Context, weir *server, records int) error

func plainDatasetClient(ctx context.Context, weir *server, records int) error {
	if _, err := submitCalls(ctx, weir.addr, "/async-function/records/", records); err != nil {
		return err
	}
	return waitForCalls(ctx, weir, float64(records))
}

func (s settings) submitDatasetClient(ctx context.Context, weir *server, records int) error {
	cmd := s.submitCommand(ctx, weir)
	cmd.Stdin = strings.NewReader(strings.Repeat(strings.Repeat("x", asyncBody)+"\n", records))
	var log strings.Builder
	cmd.Stderr = &log
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("weir calls submit: %w: %s", err, &log)
	}
	return nil
}

func (s settings) processDataset(ctx context.Context, client datasetClient, callTime time.Duration, records int) (time.Duration, error) {
	function := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { time.Sleep(callTime) }))
	defer function.Close()
	weir, err := s.startDatasetWeir(ctx, function.URL)
	if err != nil {
		return 0, err
	}
	defer weir.stop()
	began := time.Now()
	err = client(ctx, weir, records)
	return time.Since(began), err
}

func (s settings) submitCommand(ctx context.Context, weir *server) *exec.Cmd {
	cmd := exec.CommandContext(ctx, s.weir, "calls", "submit", "records")
	cmd.Env = []string{"WEIR_URL=http://" + weir.addr, "WEIR_PASSWORD=" + password, "TMPDIR=" + s.dir}
	return cmd
}

func (s settings) startDatasetWeir(ctx context.Context, functionURL string, env ...string) (*server, error) {
	async, err := s.newAsyncWeir(fmt.Sprintf("functions:\n  records:\n    url: %s\n    annotations: {weir/concurrency: \"%d\"}\n", functionURL, datasetSlots), env...)
	if err != nil {
		return nil, err
	}
	return async.start(ctx)
}
