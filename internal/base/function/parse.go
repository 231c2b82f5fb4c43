package function

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/base/spelling"
)

// SpecSources are the labels and annotations of a workload. If the same key is in several of them,
// the first one in the order of these fields applies.
type SpecSources struct {
	// Kind, Namespace and Name are those of the workload. Namespace is also the default for
	// DependsOn.
	Kind, Namespace, Name string

	Annotations, Labels                 map[string]string
	TemplateAnnotations, TemplateLabels map[string]string
}

var sourcesByPrecedence = [...]struct {
	name string
	of   func(*SpecSources) map[string]string
}{
	{"annotation", func(s *SpecSources) map[string]string { return s.Annotations }},
	{"label", func(s *SpecSources) map[string]string { return s.Labels }},
	{"template annotation", func(s *SpecSources) map[string]string { return s.TemplateAnnotations }},
	{"template label", func(s *SpecSources) map[string]string { return s.TemplateLabels }},
}

func (s *SpecSources) has(key string) bool {
	for _, p := range sourcesByPrecedence {
		if _, found := p.of(s)[key]; found {
			return true
		}
	}
	return false
}

// IsMarkedForOtherSystem reports whether the workload is also a function of OpenFaaS or SlimFaas.
func (s *SpecSources) IsMarkedForOtherSystem() bool {
	p := parser{src: s}
	return s.has(functionMarkerKeys[systemOpenFaaS]) || p.isTrue(functionMarkerKeys[systemSlimFaas], systemSlimFaas)
}

// rawValue is the text of one label or annotation. by is the system that its key belongs to.
type rawValue struct {
	key, text, place string
	by               labelSystem
}

// parser builds a Spec.
type parser struct {
	Spec
	src     *SpecSources
	invalid []InvalidSetting
	// given has the valid values by their weir key, without defaults.
	given map[string]rawValue
	// zero is the value of weir/zero, which ScaleToZero combines with min.
	zero bool
}

// Parse reads the settings of a workload from the keys of all three systems. isFunction reports
// whether it is marked as a function. If so, spec is always valid: an invalid setting is reported, and
// replaced by the default. If not, invalid has only what may be the reason.
func Parse(src SpecSources) (spec Spec, isFunction bool, invalid []InvalidSetting) {
	p := &parser{src: &src, given: map[string]rawValue{}}
	p.checkUnknownKeys()
	by, isFunction := p.findFunctionKey()
	if !isFunction {
		return Spec{}, false, p.invalid
	}
	for i := range settings {
		p.readSetting(&settings[i], by)
	}
	p.reconcileReplicas(by)
	p.readSlimFaas()
	p.checkWindowMinimum()
	p.reconcileRetryWaits(by)
	if _, given := p.given[weirPrefix+"gateway-only"]; !given {
		p.GatewayOnly = p.SlimFaas.IsFunction || p.isTrue("com.openfaas.scale.zero", systemOpenFaaS)
	}
	p.readVisibility()
	p.checkKeys()
	return p.Spec, true, p.invalid
}

// findFunctionKey returns the first system whose key marks the workload as a function. If weir/function
// is false, the others do not count.
func (p *parser) findFunctionKey() (by labelSystem, isFunction bool) {
	for by := range numLabelSystems {
		if by == systemOpenFaaS {
			// Any value counts, even an empty one.
			if p.src.has(functionMarkerKeys[systemOpenFaaS]) {
				return systemOpenFaaS, true
			}
			continue
		}
		v, found := p.findValue(functionMarkerKeys[by], by)
		if !found {
			continue
		}
		switch yes, ok := spelling.ParseBool(v.text); {
		case !ok:
			p.reject(v, expectedBool)
		case yes:
			return by, true
		case by == systemWeir:
			return by, false
		}
	}
	return 0, false
}

// readSetting reads one setting from the key of the first system that has a value, or sets its default.
// An invalid value is not replaced by the value of another system.
func (p *parser) readSetting(s *setting, marked labelSystem) {
	for by := range numLabelSystems {
		v, found := p.findValue(s.keys[by], by)
		if !found {
			continue
		}
		expected := s.read(p, v)
		if expected == "" {
			p.given[s.keys[systemWeir]] = v
			return
		}
		p.reject(v, spelling.WithCause(expected, invalidValueCause(s.keys[systemWeir], v)))
		break
	}
	if def := s.defaults[marked]; def != "" {
		v := rawValue{text: def, place: "default", by: marked}
		if expected := s.read(p, v); expected != "" {
			panic("function: the default of " + s.keys[systemWeir] + " is not " + expected)
		}
	}
}

// findValue returns the value of a key from the first place that has one. Empty values do not count, and
// the key's newer name comes first.
func (p *parser) findValue(key string, by labelSystem) (rawValue, bool) {
	if key == "" {
		return rawValue{}, false
	}
	if v, found := p.findValue(newerSlimFaasKeys[key], by); found {
		return v, true
	}
	for _, place := range sourcesByPrecedence {
		if text := strings.TrimSpace(place.of(p.src)[key]); text != "" {
			return rawValue{key, text, place.name, by}, true
		}
	}
	return rawValue{}, false
}

func (p *parser) isTrue(key string, by labelSystem) bool {
	v, _ := p.findValue(key, by)
	yes, _ := spelling.ParseBool(v.text)
	return yes
}

// reconcileReplicas resolves contradictions between min, max, zero and at-start.
func (p *parser) reconcileReplicas(marked labelSystem) {
	least, minGiven := p.given[weirPrefix+"min"]
	most, maxGiven := p.given[weirPrefix+"max"]
	maxGiven = maxGiven && most.by != systemSlimFaas // only about scaling by load
	if marked == systemSlimFaas && !maxGiven {
		p.Max = max(p.Max, p.AtStart)
	}
	switch {
	case p.Min <= p.Max:
	case minGiven && maxGiven:
		// max may protect something else, so it applies.
		p.reject(least, fmt.Sprintf("at most %s, which is %d", most.key, p.Max))
		delete(p.given, weirPrefix+"min")
		minGiven = false
		p.Min = 1
		if marked == systemSlimFaas {
			p.Min = 0
		}
	default:
		p.Max = p.Min
	}

	minIsZero := p.Min == 0
	p.Min = max(1, p.Min)
	p.ScaleToZero = minIsZero
	if zero, ok := p.given[weirPrefix+"zero"]; ok && !(minIsZero && minGiven && least.by < zero.by) {
		p.ScaleToZero = p.zero
		if minIsZero && minGiven && least.by == zero.by && !p.zero {
			p.reject(least, "at least 1, because "+zero.key+" is "+quote(zero.text))
		}
	}

	if v, ok := p.given[weirPrefix+"at-start"]; ok && p.AtStart > p.Max {
		p.reject(v, fmt.Sprintf("at most max, which is %d", p.Max))
		p.AtStart = 0
	}
}

// reconcileRetryWaits ensures MinWait ≤ MaxWait.
func (p *parser) reconcileRetryWaits(marked labelSystem) {
	r := &p.Retry
	least, minGiven := p.given[weirPrefix+"retry-min-wait"]
	most, maxGiven := p.given[weirPrefix+"retry-max-wait"]
	r.MaxWaitSet = maxGiven
	if r.MinWait <= r.MaxWait {
		return
	}
	switch {
	case minGiven && maxGiven:
		p.reject(least, fmt.Sprintf("at most %s, which is %s", most.key, r.MaxWait))
		r.MinWait = DefaultRetryMinWait
		if marked == systemSlimFaas {
			r.MinWait = SlimFaasRetryMinWait
		}
		r.MinWait = min(r.MinWait, r.MaxWait)
	case minGiven:
		r.MaxWait = r.MinWait
	default:
		r.MinWait = r.MaxWait
	}
}

// knownKeys returns the keys that weir reads, those of weir first.
var knownKeys = sync.OnceValue(func() (keys []string) {
	for by := range numLabelSystems {
		keys = append(keys, functionMarkerKeys[by])
		for i := range settings {
			if key := settings[i].keys[by]; key != "" {
				keys = append(keys, key)
			}
		}
	}
	return append(keys, slices.Sorted(maps.Values(newerSlimFaasKeys))...)
})

// checkUnknownKeys reports misspelled keys, and all unknown keys that begin with weir/. The
// other systems have more keys than weir reads, so their unknown keys are at most an AnnotationWarning.
func (p *parser) checkUnknownKeys() {
	for _, place := range sourcesByPrecedence {
		for key, text := range place.of(p.src) {
			if slices.Contains(knownKeys(), key) {
				continue
			}
			if meant := cmp.Or(keyForAlias(key), similarKey(stripInvisible(key))); meant != "" {
				if key != stripInvisible(key) {
					meant += ", not " + quote(key)
				}
				p.reject(rawValue{key, text, place.name, systemWeir}, "the key "+meant)
			} else if strings.HasPrefix(key, weirPrefix) {
				p.reject(rawValue{key, text, place.name, systemWeir}, "one of "+strings.Join(knownKeys()[:len(settings)+1], ", "))
			}
		}
	}
	slices.SortFunc(p.invalid, func(a, b InvalidSetting) int {
		return cmp.Or(cmp.Compare(a.Object, b.Object), cmp.Compare(a.Key, b.Key))
	})
}

// similarKey returns the key that was probably meant, or "". A key of several words may
// also lack its prefix, such as zero-duration.
func similarKey(key string) string {
	if meant := spelling.Suggest(key, knownKeys()); meant != "" || !strings.ContainsAny(key, "-_") || strings.ContainsAny(key, "./") {
		return meant
	}
	for _, known := range knownKeys() {
		name := known[strings.LastIndexAny(known, "./")+1:]
		if spelling.Suggest(key, []string{name}) != "" {
			return known
		}
	}
	return ""
}

// reject records an invalid setting, once per place and key.
func (p *parser) reject(v rawValue, expected string) {
	s := InvalidSetting{Object: v.place, Key: HideKeys(v.key), Value: shownValue(v.key, v.text), Expected: expected, keysAnnotation: KeysAnnotationFor(v.key, v.text)}
	if p.src.Kind != "" {
		s.Object = fmt.Sprintf("%s %s/%s, %s", p.src.Kind, p.src.Namespace, p.src.Name, v.place)
	}
	same := func(other InvalidSetting) bool { return other.Object == s.Object && other.Key == s.Key }
	if !slices.ContainsFunc(p.invalid, same) {
		p.invalid = append(p.invalid, s)
	}
}

// maxQuotedLength limits how much of a value a message repeats.
const maxQuotedLength = 128

func quote(s string) string { return strconv.Quote(truncate(s)) }

func truncate(s string) string {
	if len(s) > maxQuotedLength {
		s = s[:maxQuotedLength] + "…"
	}
	return s
}

// The functions below read one value each. They return what they expected, or "" if the value is
// valid.

func (p *parser) readMinReplicas(v rawValue) (expected string) {
	return readInt(&p.Min, v, 0, MaxReplicas)
}
func (p *parser) readReplicasAtStart(v rawValue) (expected string) {
	return readInt(&p.AtStart, v, 0, MaxReplicas)
}
func (p *parser) readPort(v rawValue) (expected string) { return readInt(&p.Port, v, 1, 65535) }
func (p *parser) readMetricsPort(v rawValue) (expected string) {
	return readInt(&p.MetricsPort, v, 1, 65535)
}

func (p *parser) readMaxReplicas(v rawValue) (expected string) {
	if v.by == systemSlimFaas && v.key != "" {
		return p.readSlimFaasScale(v)
	}
	return readInt(&p.Max, v, 1, MaxReplicas)
}

// readSlimFaasScale reads SlimFaas/Scale. Without triggers SlimFaas does not scale by load.
func (p *parser) readSlimFaasScale(v rawValue) (expected string) {
	scale := struct {
		ReplicaMax *int
		Triggers   []json.RawMessage
	}{}
	err := json.Unmarshal([]byte(v.text), &scale)
	if err != nil || scale.ReplicaMax != nil && (*scale.ReplicaMax < 1 || *scale.ReplicaMax > MaxReplicas) {
		return fmt.Sprintf("JSON with ReplicaMax from 1 to %d", MaxReplicas)
	}
	switch {
	case len(scale.Triggers) == 0:
		p.Max = 1
	case scale.ReplicaMax == nil:
		p.Max = DefaultMaxReplicas
	default:
		p.Max = *scale.ReplicaMax
	}
	return ""
}

func (p *parser) readConcurrency(v rawValue) (expected string) {
	return readInt(&p.Concurrency, v, 0, MaxConcurrency)
}

func (p *parser) readAsyncConcurrency(v rawValue) (expected string) {
	return readInt(&p.AsyncConcurrency, v, minConcurrency(v), MaxConcurrency)
}

func (p *parser) readAsyncPerReplica(v rawValue) (expected string) {
	return readInt(&p.AsyncPerReplica, v, minConcurrency(v), MaxConcurrency)
}

// minConcurrency is 1 for SlimFaas, where 0 does not mean "no limit".
func minConcurrency(v rawValue) int {
	if v.by == systemSlimFaas {
		return 1
	}
	return 0
}

func readInt(to *int, v rawValue, least, most int) (expected string) {
	n, err := strconv.Atoi(v.text)
	if err != nil || n < least || n > most {
		return fmt.Sprintf("a whole number from %d to %d", least, most)
	}
	*to = n
	return ""
}

func (p *parser) readService(v rawValue) (expected string) {
	if !isDNSLabel(v.text) {
		return "auto, none, or the name of a Service"
	}
	p.Service = v.text
	return ""
}

func (p *parser) readGroup(v rawValue) (expected string) {
	if p.src.Kind != KindProcess {
		return "no group: only the programs of a stack file on one machine can take turns"
	}
	if !isDNSLabel(v.text) {
		return "a name of lower case letters, digits and '-' between them, at most 63 long"
	}
	p.Group = v.text
	return ""
}

// minGroupShare rejects 0.4%, which is probably meant as 0.4.
const minGroupShare = 0.01

func (p *parser) readGroupShare(v rawValue) (expected string) {
	if p.Group == "" {
		return "no share without a valid weir/group"
	}
	share, ok := spelling.ParseFraction(v.text)
	if !ok || share < minGroupShare || share > 1 {
		return "a percentage from 1% to 100%, or a number from 0.01 to 1"
	}
	p.GroupShare = share
	return ""
}

func (p *parser) readScaleType(v rawValue) (expected string) {
	t := ScaleType(strings.ToLower(v.text))
	if !slices.Contains([]ScaleType{ScaleTypeCapacity, ScaleTypeRPS, ScaleTypeCPU, ScaleTypeQueue}, t) {
		return "one of capacity, rps, cpu, queue"
	}
	p.Type = t
	return ""
}

func (p *parser) readTarget(v rawValue) (expectation string) {
	if v.by == systemSlimFaas {
		n := 0
		expected := readInt(&n, v, 1, MaxConcurrency)
		if expected == "" && (p.Type == ScaleTypeCapacity || p.Type == ScaleTypeQueue) {
			p.Target = float64(n)
		}
		return expected
	}
	text := v.text
	if p.Type == ScaleTypeCPU {
		text = strings.TrimSuffix(text, "m")
	}
	f, ok := spelling.ParseNumber(text)
	switch {
	case ok && f > 0 && f <= MaxTarget:
		p.Target = f
		return ""
	case p.Type == ScaleTypeCPU:
		return fmt.Sprintf("milli-CPU per replica, more than 0 and at most %d, such as 500 or 500m", MaxTarget)
	}
	return fmt.Sprintf("a number of more than 0 and at most %d", MaxTarget)
}

func (p *parser) readTargetUtilization(v rawValue) (expected string) {
	f, ok := spelling.ParseFraction(v.text)
	if !ok || f < MinTargetUtilization || f > 1 {
		return "a number from 0.01 to 1, or a percentage such as 70%"
	}
	p.Proportion = f
	return ""
}

func (p *parser) readScaleToZero(v rawValue) (expected string)  { return readBool(&p.zero, v) }
func (p *parser) readGatewayOnly(v rawValue) (expected string)  { return readBool(&p.GatewayOnly, v) }
func (p *parser) readDiscardData(v rawValue) (expected string)  { return readBool(&p.DiscardData, v) }
func (p *parser) readStopped(v rawValue) (expected string)      { return readBool(&p.Stopped, v) }
func (p *parser) readStartWithAny(v rawValue) (expected string) { return readBool(&p.StartWithAny, v) }
func (p *parser) readCORS(v rawValue) (expected string)         { return readBool(&p.CORS, v) }
func (p *parser) readReadyAtZero(v rawValue) (expected string)  { return readBool(&p.ReadyAtZero, v) }
func (p *parser) readStartingPage(v rawValue) (expected string) { return readBool(&p.StartingPage, v) }

func (p *parser) readBusyWhileConnected(v rawValue) (expected string) {
	return readBool(&p.BusyWhileConnected, v)
}

func (p *parser) readUpstreamReuse(v rawValue) (expected string) {
	on, ok := spelling.ParseBool(v.text)
	if !ok && !strings.EqualFold(v.text, "auto") {
		return "auto, on or off"
	}
	p.ReuseAlways, p.ReuseNever = ok && on, ok && !on
	return ""
}

func readBool(to *bool, v rawValue) (expected string) {
	b, ok := spelling.ParseBool(v.text)
	if !ok {
		return expectedBool
	}
	*to = b
	return ""
}

func (p *parser) readZeroAfter(v rawValue) (expected string) {
	t, ok := spelling.ParseDuration(v.text)
	if v.by == systemSlimFaas {
		if !ok || t < 0 || t > MaxIdleTimeout {
			return "whole seconds from 0 to " + strconv.Itoa(int(MaxIdleTimeout/time.Second))
		}
		t = max(MinIdleTimeout, t)
	}
	if !ok || t < MinIdleTimeout || t > MaxIdleTimeout {
		return expectedDuration + ", from 1s to 365d"
	}
	p.ZeroAfter = t
	return ""
}

func (p *parser) readSessions(v rawValue) (expected string) {
	if on, ok := spelling.ParseBool(v.text); ok && !on {
		return ""
	}
	t, ok := spelling.ParseDuration(v.text)
	if !ok || t != 0 && t < MinIdleTimeout || t > MaxIdleTimeout {
		return expectedDuration + ", from 1s to 365d, or 0 for none"
	}
	p.Sessions = t
	return ""
}

func (p *parser) readHoldTimeout(v rawValue) (expected string) {
	t, ok := spelling.ParseDuration(v.text)
	if !ok || t < time.Millisecond || t > MaxHoldTimeout {
		return expectedDuration + ", from 1ms to 1h"
	}
	p.HoldTimeout = t
	return ""
}

func (p *parser) readScaleDownWindow(v rawValue) (expected string) {
	if on, ok := spelling.ParseBool(v.text); ok && !on {
		p.DownWindow, p.DownWindowOff = 0, true
		return ""
	}
	t, ok := spelling.ParseDuration(v.text)
	if !ok || t < 0 || t > MaxScaleDownWindow {
		return expectedDuration + ", at most 1h, or off"
	}
	p.DownWindow, p.DownWindowOff = t, t == 0
	return ""
}

func (p *parser) readRetryAttempts(v rawValue) (expectation string) {
	least := 1
	if v.by == systemOpenFaaS {
		least = 0 // users of OpenFaaS write it to disable retries
	}
	expected := readInt(&p.Retry.Attempts, v, least, MaxRetryAttempts)
	if expected == "" {
		p.Retry.Attempts = max(1, p.Retry.Attempts)
	}
	return expected
}

// readRetryCodes rejects the whole list if one code is invalid.
func (p *parser) readRetryCodes(v rawValue) (expectation string) {
	const expected = "status codes from 300 to 599, separated by commas, such as 429,500,503"
	var codes []int
	for text := range strings.SplitSeq(v.text, ",") {
		text = strings.TrimSpace(text)
		if text == "" {
			continue
		}
		code, err := strconv.Atoi(text)
		if err != nil || code < 300 || code > 599 {
			return expected
		}
		codes = append(codes, code)
	}
	if len(codes) == 0 {
		return expected
	}
	slices.Sort(codes)
	p.Retry.Codes = slices.Compact(codes)
	return ""
}

func (p *parser) readRetryMinWait(v rawValue) (expected string) {
	return readRetryWait(&p.Retry.MinWait, v)
}
func (p *parser) readRetryMaxWait(v rawValue) (expected string) {
	return readRetryWait(&p.Retry.MaxWait, v)
}

func readRetryWait(to *time.Duration, v rawValue) (expected string) {
	t, ok := spelling.ParseDuration(v.text)
	if !ok || t < 0 || t > MaxRetryWait {
		return expectedDuration + ", from 0 to 24h"
	}
	*to = t
	return ""
}

func (p *parser) readRetryJitter(v rawValue) (expected string) {
	j := Jitter(strings.ToLower(v.text))
	if on, ok := spelling.ParseBool(v.text); ok && !on || j == "exponential" {
		j = NoJitter
	}
	if !slices.Contains([]Jitter{FullJitter, EqualJitter, NoJitter}, j) {
		return "one of full, equal, none, exponential"
	}
	p.Retry.Jitter = j
	return ""
}

// readDependsOn reports invalid names, and uses the others.
func (p *parser) readDependsOn(v rawValue) (expectation string) {
	names := strings.Split(v.text, ",")
	if strings.HasPrefix(v.text, "[") {
		names = nil
		if err := json.Unmarshal([]byte(v.text), &names); err != nil {
			return "function names separated by commas, or a JSON list of them"
		}
	}
	var invalid []string
	var refs []Ref
	for _, name := range names {
		name = strings.TrimSpace(name)
		if name == "" {
			continue
		}
		ref, err := ParseRef(name, p.src.Namespace)
		switch {
		case err != nil:
			invalid = append(invalid, name)
		case !slices.Contains(refs, ref):
			refs = append(refs, ref)
		}
	}
	if len(refs) > MaxDependsOn {
		return fmt.Sprintf("at most %d function names", MaxDependsOn)
	}
	if len(invalid) > 0 {
		p.reject(v, "NAME or NAME.NAMESPACE separated by commas; "+quote(invalid[0])+" is invalid, the others are used")
	}
	p.DependsOn, p.DependsOnKey = refs, v.key
	return ""
}

func (p *parser) readSchedule(v rawValue) (expected string) {
	zone := "UTC"
	if v.by == systemSlimFaas {
		zone = "GB" // the default of SlimFaas
	}
	s, err := parseSchedule([]byte(v.text), zone)
	if err != nil {
		return err.Error()
	}
	p.Schedule = s
	return ""
}
