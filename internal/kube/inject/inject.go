// Package inject adds the sidecar weir-observer to the workloads in Kubernetes manifests, and removes it.
// It edits the text of the manifests, so that all other lines stay as they are.
package inject

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"github.com/weir-run/weir/internal/base/function"
)

// MaxInputSize is the size in bytes that all inputs together may have.
const MaxInputSize = 16 << 20

// chartVersion is the appVersion of chart/Chart.yaml.
const chartVersion = "0.1.0"

const imageRepository = "ghcr.io/weir-run/fwatchdog"

var (
	// releaseVersionPattern matches the version of a release. Those of git describe begin with v, or have no dots.
	releaseVersionPattern = regexp.MustCompile(`^\d+\.\d+\.\d+(-[\w.-]+)?$`)
	imageReference        = regexp.MustCompile(`^[\w\[][\w.:/@\[\]+-]*$`)
)

// DefaultImage returns the image of the sidecar for a version of weir.
func DefaultImage(version string) string {
	if !releaseVersionPattern.MatchString(version) {
		version = chartVersion
	}
	return imageRepository + ":" + version
}

// Options are the flags of weir inject.
type Options struct {
	Remove bool
	// Image also replaces the image of an existing sidecar. Without it, a new one gets DefaultImage(Version).
	Image, Version string
	// ZeroAfter is the value of weir/zero-after, if it is not empty.
	ZeroAfter string
	// Awake is the value of weir/awake, if it is not empty.
	Awake string
	// BusyWhileConnected is the value of weir/busy-while-connected, if it is not empty.
	BusyWhileConnected string
	// CPU and Memory also replace those of an existing sidecar.
	CPU, Memory ResourceAmounts
	// Only has the names of the workloads to change. If it is empty, all are changed that take no harm.
	Only []string
}

func (o Options) check() error {
	if o.Remove && (o.Image+o.ZeroAfter+o.Awake+o.BusyWhileConnected != "" || cmp.Or(o.CPU, o.Memory) != ResourceAmounts{}) {
		return errors.New("--remove cannot be combined with --image, --zero-after, --awake, --busy-while-connected or the resources of the sidecar")
	}
	for _, r := range sidecarResources {
		if err := r.check(o.resourceAmounts(r)); err != nil {
			return err
		}
	}
	if o.Image != "" && !imageReference.MatchString(o.Image) {
		return fmt.Errorf("--image is %q, expected an image such as %s", o.Image, DefaultImage(o.Version))
	}
	_, _, invalid := function.Parse(function.SpecSources{Annotations: map[string]string{keyFunction: "true", keyZeroAfter: o.ZeroAfter}})
	if len(invalid) > 0 {
		return fmt.Errorf("--zero-after is %q, expected %s", o.ZeroAfter, invalid[0].Expected)
	}
	if o.Awake != "" {
		if _, err := function.ParseWorkingHours(o.Awake); err != nil {
			return fmt.Errorf("--awake is %q, expected %w", o.Awake, err)
		}
	}
	return nil
}

// Input is a file with manifests in YAML or JSON.
type Input struct {
	Name string
	Open func() (io.ReadCloser, error)
}

// Report is what the user should know about the output.
type Report struct {
	Warnings []string
	// Notes are the closing lines about what no manifest shows.
	Notes []string
}

func (r *injector) notes() (notes []string) {
	if len(r.withReplicas) > 0 {
		notes = append(notes, "remove spec.replicas from "+formatNameList(r.withReplicas)+", and set "+keyMin+" if you need more than one pod: "+
			"applying the field undoes weir's scaling, and with Helm 4 an upgrade or rollback fails with a conflict unless it has --force-conflicts")
	}
	if len(r.recreated) > 0 {
		notes = append(notes, "the strategy is now Recreate in "+formatNameList(r.recreated)+", so that an update stops the old pod before the new one writes to its volume; "+
			"if a server-side apply, as with Helm 4, refuses that, first run kubectl patch deployment NAME -p '"+recreatePatch+"'")
	}
	if len(r.stopping) > 0 {
		notes = append(notes, "timers and the work on queues stop at zero, and manifests do not show them: make sure that none are needed in "+formatNameList(r.stopping))
	}
	return notes
}

func formatNameList(workloads []string) string {
	const mostNames = 20
	var names []string
	for _, name := range workloads[:min(len(workloads), mostNames)] {
		names = append(names, fmt.Sprintf("%.253q", name))
	}
	if more := len(workloads) - mostNames; more > 0 {
		names = append(names, fmt.Sprintf("and %d more", more))
	}
	return strings.Join(names, ", ")
}

// Run returns the manifests of all inputs as one stream, and a report for the user. An error in a manifest
// names its input and line.
func Run(inputs []Input, o Options) (output string, report Report, err error) {
	if err := o.check(); err != nil {
		return "", Report{}, err
	}
	sources, err := readAll(inputs)
	if err != nil {
		return "", Report{}, err
	}
	// The first pass only fills the bundle, because what matters to a workload may come after it.
	survey := &injector{surveying: true, manifestSet: manifestSet{index: objectIndex{}}}
	if _, err := survey.processFiles(inputs, sources); err != nil {
		return "", Report{}, err
	}
	survey.finishIndexing()
	r := &injector{Options: o, manifestSet: survey.manifestSet, seen: map[string]bool{}}
	results, err := r.processFiles(inputs, sources)
	if err != nil {
		return "", Report{}, err
	}
	for _, name := range o.Only {
		if !r.seen[name] {
			return "", Report{}, fmt.Errorf("--only: the input has no Deployment or StatefulSet called %q", name)
		}
	}
	switch {
	case r.handled > 0:
	case o.Remove:
		r.warnings = append(r.warnings, "nothing was removed: the input has no workload that weir inject has changed")
	default:
		r.warnings = append(r.warnings, "nothing was injected: the input has no Deployment or StatefulSet that can get the sidecar")
	}
	return joinFiles(results), Report{r.warnings, r.notes()}, nil
}

func readAll(inputs []Input) ([]string, error) {
	var sources []string
	left := int64(MaxInputSize)
	for _, input := range inputs {
		file, err := input.Open()
		if err != nil {
			return nil, err
		}
		var b strings.Builder
		n, err := io.Copy(&b, io.LimitReader(file, left+1))
		_ = file.Close() // it was only read
		if err != nil {
			return nil, err
		}
		left -= n
		if left < 0 {
			return nil, fmt.Errorf("%s: the input is larger than the limit of %d MiB: split it", input.Name, MaxInputSize>>20)
		}
		sources = append(sources, b.String())
	}
	return sources, nil
}

// joinFiles makes one stream of several valid files: JSON if all are JSON, else YAML.
func joinFiles(files []string) string {
	if len(files) == 1 {
		return files[0]
	}
	var parts []string
	allJSON := true
	for _, file := range files {
		documents, _ := splitDocuments(file)
		if len(documents) == 0 {
			continue
		}
		// JSON objects that follow each other need markers in YAML.
		var markers []edit
		for i, d := range documents {
			if i > 0 && d.json {
				if end := documents[i-1].offset + len(documents[i-1].text); strings.TrimSpace(file[end:d.offset]) == "" {
					markers = append(markers, edit{end, d.offset, "\n---\n"})
				}
			}
		}
		allJSON = allJSON && documents[0].json && len(markers) == len(documents)-1 && strings.TrimSpace(file[:documents[0].offset]) == ""
		file = strings.TrimSuffix(applyEdits(file, markers, "\n"), "\n") + "\n"
		if !isDocumentMarker(file[skipSpace(file, 0):], "---") && (len(parts) > 0 || documents[0].json) {
			file = "---\n" + file
		}
		parts = append(parts, file)
	}
	if allJSON {
		return strings.Join(files, "")
	}
	return strings.Join(parts, "")
}

// injector is the state of Run.
type injector struct {
	Options
	manifestSet
	surveying bool
	seen      map[string]bool // names of workloads
	handled   int
	warnings  []string
	stopping  []string // names of the workloads that are to be scaled to zero
	// withReplicas are the names of the injected workloads whose authors have set spec.replicas.
	withReplicas []string
	// recreated are the names of the Deployments that have got the strategy Recreate.
	recreated []string

	name, source  string // of the current file
	line, counted int    // the line at the offset counted
	document      document
	// adopted are the manifests of the objects in the document that are also printed unchanged, see needsKubectlAdoption.
	adopted []string
}

// position returns FILE:LINE for an offset of the current file.
func (r *injector) position(offset int) string {
	offset = max(0, min(offset, len(r.source)-1))
	if offset < r.counted {
		r.line -= strings.Count(r.source[offset:r.counted], "\n")
	} else {
		r.line += strings.Count(r.source[r.counted:offset], "\n")
	}
	r.counted = offset
	return fmt.Sprintf("%s: line %d", r.name, r.line)
}

// processFiles returns the new text of each input.
func (r *injector) processFiles(inputs []Input, sources []string) (results []string, err error) {
	for i, source := range sources {
		r.name, r.source, r.line, r.counted = inputs[i].Name, strings.TrimPrefix(source, byteOrderMark), 1, 0
		result, err := r.processFile()
		if p, ok := errors.AsType[*offsetError](err); ok {
			err = fmt.Errorf("%s: %w", r.position(p.offset), err)
		}
		if err != nil {
			return nil, err
		}
		if len(sources) == 1 && strings.HasPrefix(source, byteOrderMark) {
			result = byteOrderMark + result
		}
		results = append(results, result)
	}
	return results, nil
}

// warnAt adds a warning for an offset of the current document.
func (r *injector) warnAt(offset int, format string, args ...any) {
	r.warnings = append(r.warnings, r.position(r.document.offset+offset)+": "+fmt.Sprintf(format, args...))
}

func (r *injector) processFile() (newText string, _ error) {
	newline := "\n"
	if strings.HasSuffix(r.source[:lineEnd(r.source, 0)], "\r\n") {
		newline = "\r\n"
	}
	// kubectl also reads a last line as if it had a line break.
	source, missing := r.source, ""
	if !strings.HasSuffix(source, "\n") {
		source, missing = source+newline, newline
	}
	documents, err := splitDocuments(source)
	if err != nil {
		return "", err
	}
	var edits []edit
	for _, d := range documents {
		r.adopted = nil
		result, err := r.processDocument(d, newline)
		if p, ok := errors.AsType[*offsetError](err); ok {
			p.offset += d.offset
		}
		if err != nil {
			return "", err
		}
		result = strings.ReplaceAll(adoptionManifests(r.adopted, d), "\n", newline) + result
		edits = append(edits, edit{d.offset, d.offset + len(d.text), result})
	}
	return strings.TrimSuffix(applyEdits(source, edits, "\n"), missing), nil
}

// processDocument returns the new text of a document.
func (r *injector) processDocument(d document, newline string) (newText string, _ error) {
	if list, found := splitLargeList(d); found {
		return r.processLargeList(list, newline)
	}
	old, err := r.parseOrSkip(d)
	if err != nil || old.isMissingOrNull() {
		return d.text, err
	}
	isOperation := func(n *node) bool { return n.get("op") != nil } // of a JSON patch
	if old.kind != kindMapping && (old.kind != kindList || len(filter(old.items, isOperation)) < len(old.items)) {
		return "", errorAt(old.start, "found %s, expected a Kubernetes object with apiVersion and kind", old.kind)
	}
	want, err := r.processObject(old, "", "")
	if err != nil || want == old {
		return d.text, err
	}
	return rewriteDocument(d, old, want, newline)
}

// parseOrSkip makes d the current document. It returns nil for one that cannot be parsed, but need not be.
func (r *injector) parseOrSkip(d document) (*node, error) {
	r.document = d
	parsed, err := d.parse()
	if p, ok := errors.AsType[*offsetError](err); ok && d.clearlyHasNoWorkload() {
		r.warnAt(p.offset, "the object is unchanged, and was not read: %v", err)
		return nil, nil
	}
	return parsed, err
}

func isWorkload(kind string) bool {
	return kind == function.KindDeployment || kind == function.KindStatefulSet
}

// processObject returns the new value of an object. The items of a typed list may lack apiVersion and kind.
func (r *injector) processObject(o *node, apiVersion, kind string) (*node, error) {
	apiVersion, kind = cmp.Or(o.get("apiVersion").String(), apiVersion), cmp.Or(o.get("kind").String(), kind)
	itemVersion, itemKind, isList := itemType(apiVersion, kind)
	switch {
	case isList:
		if err := checkKindAtPath(o, kindList, "items"); err != nil {
			return nil, err
		}
		items, err := r.processItems(o.get("items"), itemVersion, itemKind)
		if err != nil {
			return nil, err
		}
		return o.withValueAt(items, "items"), nil
	case isWorkload(kind):
		return (&workload{injector: r, node: o, kind: kind, name: nameOf(o)}).injectOrRemove(apiVersion)
	case r.surveying:
		if r.manifestSet.add(kind, o) {
			return o, r.remember(o)
		}
	case apiVersion == "apps/v1" && !slices.Contains([]string{"DaemonSet", "ReplicaSet", "ControllerRevision"}, kind):
		r.warnAt(o.start, "the object is unchanged: its kind is %.80q, expected Deployment or StatefulSet", kind)
	}
	return o, nil
}

// injectOrRemove returns the new value of a workload. One that stays as it is need not be valid.
func (w *workload) injectOrRemove(apiVersion string) (*node, error) {
	patch := w.partialObjectReason()
	switch group, _, _ := strings.Cut(apiVersion, "/"); {
	case apiVersion == "" && patch == "":
		return nil, errorAt(w.node.start, "the %s has no apiVersion, expected apps/v1", w.kind)
	case apiVersion != "apps/v1" && apiVersion != "":
		if group == "apps" || group == "extensions" || group == "v1" {
			w.warn("is unchanged: its apiVersion is %.80q, expected apps/v1", apiVersion)
		}
		return w.node, nil
	case w.surveying:
		if patch == "" {
			w.workloads = append(w.workloads, workloadLabels{w.kind, namespaceOf(w.node), w.name, w.podLabels()})
			return w.node, w.remember(w.podLabels())
		}
		return w.node, nil
	}
	w.seen[w.name] = true
	switch reason := w.whyIneligible(); {
	case len(w.Only) > 0 && !slices.Contains(w.Only, w.name):
	case w.Remove:
		return w.removeInjection()
	case patch != "":
		w.warn("is unchanged: %s, so it is taken for a patch", patch)
	case reason != "":
		w.warn("is unchanged: %s", reason)
	default:
		return w.inject()
	}
	return w.node, nil
}

// inject returns the workload with the sidecar, unless that would harm it and the user has not chosen it.
func (w *workload) inject() (*node, error) {
	harm := w.scaleToZeroRisk()
	if harm != "" && !w.isRiskAccepted() && len(w.appContainers()) > 0 {
		w.warn("is left out: %s; to inject it anyway, name it in --only", harm)
		return w.node, nil
	}
	if err := w.checkEditable(); err != nil {
		return nil, err
	}
	if harm != "" {
		w.warn("is injected, but %s; --remove undoes this", harm)
	}
	result := w.withInjection()
	(&workload{injector: w.injector, node: result, kind: w.kind, name: w.name}).warnOfRisks()
	return result, nil
}
