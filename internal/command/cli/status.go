package cli

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/command/client"
	"github.com/weir-run/weir/internal/local"
	"github.com/weir-run/weir/internal/scale/autoscaler/format"
)

// maxShownScaleChanges is how many of the last changes of replicas are shown.
const maxShownScaleChanges = 5

func newStatusCommand() *cobra.Command {
	var c connection
	var format outputFormat
	cmd := &cobra.Command{
		Use:        "status [NAME]",
		SuggestFor: []string{"list", "ls", "ps", "get", "describe"},
		Short:      "Show the functions, their replicas, and why they have that many",
		Long: `Show a table of the functions of all namespaces: how many of their replicas are ready, how many requests
they have had, the share that failed in the minute up to the last one, and the reason for the number of replicas.
If somebody must act, that reason begins with the trouble in brackets, such as [Cannot start].
For functions that weir runs as processes, it also shows their memory. Notes below the table name waiting callbacks,
calls whose function does not exist, what is full in the store, and a stack file that weir has rejected.

With a name, show that reason with its details, the asynchronous calls with their rate and the time left,
the last output of a program in trouble, each replica, the settings that weir has rejected, and the last changes.`,
		Example: `  weir status
  weir status hello
  weir status -n team -o json
  weir status --url https://weir.example.com --password-file secret.txt`,
		Args:              cobra.ArbitraryArgs,
		ValidArgsFunction: c.completeFunctionNames(1),
	}
	format.addTo(cmd)
	return c.setUpCommand(cmd, func(cmd *cobra.Command, args []string) error {
		if len(args) > 1 {
			return usageError("too many arguments: expected weir status [NAME]")
		}
		functions, err := c.resolveFunctions(cmd, args...)
		var instances instanceStatus
		if err == nil || errors.Is(err, errNoFunction) {
			instances = c.readInstanceStatus(cmd, args)
			if format.json {
				instances.memory = nil // only the notes about the stack file tell of a fault
			} else {
				defer func() { c.readStoreNotices(cmd).print(cmd) }()
			}
			defer instances.printNotes(cmd)
		}
		if errors.Is(err, errNoFunction) && len(instances.unbuilt) > 0 {
			return cmp.Or(instances.unbuilt[0].details().print(cmd.ErrOrStderr()), err)
		}
		if err != nil {
			return err
		}
		states, err := client.DescribeAll(cmd.Context(), functions)
		if err != nil {
			return err
		}
		documents := []map[string]json.RawMessage{}
		for i, d := range states {
			if d != nil {
				documents = append(documents, statusDocument(functions[i], d))
			}
		}
		switch out := cmd.OutOrStdout(); {
		case len(args) == 1 && len(documents) == 0:
			return fmt.Errorf("%s was deleted a moment ago", functions[0].Name)
		case len(args) == 1 && format.json:
			return printJSON(out, documents[0], "  ")
		case len(args) == 1:
			return statusDetails(functions[0], states[0]).print(out)
		case format.json:
			return printJSON(out, documents, "  ")
		case len(documents)+len(instances.unbuilt) == 0:
			printNote(cmd, noFunctionsAdvice)
			return nil
		default:
			return statusTable(functions, states, instances.unbuilt, len(c.clients) > 1).print(out)
		}
	})
}

// statusDocument returns the API's description with the address of its weir, and with the counts that the API
// omits if they are 0.
func statusDocument(f client.Function, d *client.Description) (jsonFields map[string]json.RawMessage) {
	for key, value := range map[string]any{"gateway": f.Client.URL, "replicas": d.Replicas, "availableReplicas": d.AvailableReplicas, "invocationCount": d.InvocationCount} {
		d.JSON[key], _ = json.Marshal(value) // a text or a number
	}
	return d.JSON
}

// explainReplicas explains the number of replicas.
func explainReplicas(d *client.Description) string {
	if hasAbortedStart(d) { // the autoscaler takes that for a change by a user
		return "the last start has failed: scaled to zero until the next request"
	}
	return cmp.Or(d.Autoscaling.Summary, "no decision yet")
}

// startProblem says why replicas do not start, or returns "".
func startProblem(d *client.Description) string {
	for _, p := range d.Pods {
		if p.State == "starting" && p.Reason != "" {
			return joinNonEmpty(": ", p.Name, p.Reason, p.Message, cmp.Or(p.Exit, p.LastExit))
		}
	}
	return d.Missing
}

// hasAbortedStart reports whether weir run has returned to zero because its command does not start.
func hasAbortedStart(d *client.Description) bool { return d.MissingReason == local.ReasonStartFailed }

func statusTable(functions []client.Function, states []*client.Description, unbuilt []unbuiltFunction, severalInstances bool) *table {
	t := new(table)
	hasMemory := slices.ContainsFunc(states, func(d *client.Description) bool { return d != nil && !d.Memory.IsZero() })
	row := func(name, ready, requests, failed, memory, gateway, status string) {
		cells := []string{name, ready, requests, failed}
		if hasMemory {
			cells = append(cells, memory)
		}
		if severalInstances {
			cells = append(cells, gateway)
		}
		t.addRow(append(cells, status)...)
	}
	row("NAME", "READY", "REQUESTS", "FAILED", "MEMORY", "GATEWAY", "STATUS")
	for i, d := range states {
		if d == nil {
			continue
		}
		status := joinNonEmpty("; ", withTrouble(d.Health, explainReplicas(d)), d.Async.Hint(d.Health.Trouble), keysHint(d.Keys))
		if len(d.Faults) > 0 {
			status += "; " + format.Count(len(d.Faults), "setting") + " rejected"
		}
		if d.Health.Trouble != "" {
			status += "; see weir status " + functions[i].Name
		}
		row(functions[i].Name, fmt.Sprintf("%d/%d", d.AvailableReplicas, d.Replicas), requestCount(d), failureRateText(d), usedMemory(d.Memory), functions[i].Client.URL, status)
	}
	for _, f := range unbuilt {
		row(f.shortName, "0/0", "0", "-", "-", f.gateway, withTrouble(f.Health, f.Summary)+"; see weir status "+f.shortName)
	}
	return t
}

func requestCount(d *client.Description) string {
	return strconv.FormatFloat(d.InvocationCount, 'f', 0, 64)
}

// failureRateText returns the percentage of recent requests that have failed. 0% means none, and 100% all.
func failureRateText(d *client.Description) string {
	f := d.Autoscaling.Failures
	switch {
	case f.Requests == 0:
		return "-"
	case f.Failed > 0 && 100*f.Failed < f.Requests:
		return "<1%"
	}
	return strconv.Itoa(100*f.Failed/f.Requests) + "%"
}

// mebibytes rounds up, so that only nothing is 0.
func mebibytes(bytes int64) int64 { return (bytes + 1<<20 - 1) >> 20 }

// usedMemory returns one word, like the columns before it.
func usedMemory(m function.MemoryStatus) string {
	if m.UsedBytes == 0 {
		return "-"
	}
	return fmt.Sprintf("%dMiB", mebibytes(m.UsedBytes))
}

func memoryDetails(m function.MemoryStatus) string {
	used := fmt.Sprintf("%d MiB in use", mebibytes(m.UsedBytes))
	switch {
	case m.NeedBytes > 0:
		return fmt.Sprintf("%s; a replica needs %d MiB", used, mebibytes(m.NeedBytes))
	case m.UsedBytes > 0:
		return used
	}
	return ""
}

func statusDetails(f client.Function, d *client.Description) *table {
	t, e := new(table), &d.Autoscaling
	t.addRow(f.Name + ": " + withTrouble(d.Health, explainReplicas(d)))
	t.addRow()
	t.addField("Problem", cmp.Or(d.Health.Cause, d.Missing))
	for _, fact := range e.Facts {
		t.addField(fact.Label, fact.Text)
	}
	t.addField("Kept awake", e.KeptAwake)
	t.addField("Requests", requestCount(d))
	if recent := e.Failures; recent.Requests > 0 {
		text := fmt.Sprintf("%s (%d of %d) in the minute up to the last request, %s", failureRateText(d), recent.Failed, recent.Requests, relativeTime(recent.LastRequest))
		if recent.Failed > 0 {
			text += "; see weir logs " + f.Name
		}
		t.addField("Failed", text)
	}
	if n := e.Failures.LeftDuringStart; n > 0 {
		t.addField("Not run", fmt.Sprintf("%s whose client left during a start, last %s; send webhooks to /async-function/%s",
			format.Count(n, "request"), relativeTime(e.Failures.LastLeftDuringStart), f.Name))
	}
	addKeyRows(t, d.Keys, d.OwnerKeys)
	t.addField("Memory", memoryDetails(d.Memory))
	if w := e.MemoryWait; !w.At.IsZero() {
		text := relativeTime(w.At)
		if w.RequestBytes > 0 {
			text += fmt.Sprintf("; a replica uses %d MiB when idle, and a request needs up to %d MiB", mebibytes(w.IdleBytes), mebibytes(w.RequestBytes))
		}
		t.addField("Waited for memory", text)
	}
	if n := d.Memory.EarlySleeps; n > 0 {
		t.addField("Slept early", format.Count(int(n), "time")+" to make room for others")
	}
	if h := d.Hibernation; h.Wakes > 0 {
		t.addField("Wake-ups", fmt.Sprintf("%d from hibernation; the last took %.0fms", h.Wakes, 1000*h.LastWakeSeconds))
	}
	for _, row := range d.Async.Rows(f.Name) {
		t.addField(row.Label, row.Text)
	}
	t.addField("URL", f.Client.URL+"/function/"+f.Name)
	if e.Why != explainReplicas(d) {
		t.addField("Details", e.Why)
	}
	section := func(title string, rows int) {
		if rows > 0 {
			t.addRow()
			t.addRow(title + ":")
		}
	}
	addOutput(t, d.Health.Output)
	t.addRow()
	t.addRow(fmt.Sprintf("Replicas: %d of %d ready", d.AvailableReplicas, d.Replicas))
	for _, p := range d.Pods {
		state := p.State
		if p.Guarded {
			state += ", short of resources"
		} else if p.State == "started" && !p.Room {
			state += ", full"
		}
		t.addRow("  "+p.Name, state, joinNonEmpty(": ", p.Reason, p.Message))
		if p.LastExit != "" {
			t.addRow("    last exit: " + cmp.Or(p.Exit, p.LastExit))
		}
		if slices.Equal(p.LastOutput, d.Health.Output.Lines()) { // it is shown above
			continue
		}
		for _, line := range p.LastOutput {
			t.addRow("      " + line)
		}
	}
	section("Rejected settings", len(d.Faults))
	for _, setting := range d.Faults {
		t.addRow("  " + setting.String())
	}
	section("Last changes", len(e.Changes))
	for _, change := range e.Changes[:min(len(e.Changes), maxShownScaleChanges)] {
		t.addRow("  "+relativeTime(change.At), fmt.Sprintf("%d to %d", change.From, change.To), cmp.Or(change.Summary, change.Why))
	}
	return t
}
