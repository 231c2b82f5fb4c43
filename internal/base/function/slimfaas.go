package function

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
)

const (
	slimFaasPrefix   = "SlimFaas/"
	slimFaasScaleKey = slimFaasPrefix + "Scale"
)

// newerSlimFaasKeys has the names that SlimFaas has given two keys in 0.89.2. It reads both, and prefers the new one.
var newerSlimFaasKeys = map[string]string{
	slimFaasPrefix + "ReplicasMin":     slimFaasPrefix + "MinIdleReplicas",
	slimFaasPrefix + "ReplicasAtStart": slimFaasPrefix + "MinActiveReplicas",
}

// SlimFaasSpec has what a function that comes from SlimFaas relies on, and weir has no settings for.
type SlimFaasSpec struct {
	// IsFunction: it has SlimFaas/Function. Its asynchronous calls have the headers of SlimFaas, and follow redirects.
	IsFunction bool
	// KeepsAtStart: the function is not scaled below Spec.AtStart until it has had no requests for Spec.ZeroAfter.
	KeepsAtStart bool
	// HasTriggers: SlimFaas would scale it by metrics, which weir does not evaluate.
	HasTriggers bool
}

// readSlimFaas sets Spec.SlimFaas. It follows reconcileReplicas.
func (p *parser) readSlimFaas() {
	scale, _ := p.findValue(slimFaasScaleKey, systemSlimFaas)
	p.SlimFaas = SlimFaasSpec{
		IsFunction:   p.isTrue(functionMarkerKeys[systemSlimFaas], systemSlimFaas),
		KeepsAtStart: p.given[weirPrefix+"at-start"].by == systemSlimFaas && p.AtStart > p.Min,
		HasTriggers:  hasTriggers(scale.text),
	}
	// A trigger may count work that goes on without requests, so only the owner knows whether zero is safe.
	if p.SlimFaas.HasTriggers && !p.givenOutsideSlimFaas("zero") && !p.givenOutsideSlimFaas("min") {
		p.ScaleToZero = false
	}
}

// givenOutsideSlimFaas reports whether a setting has a valid value under a key of another system.
func (p *parser) givenOutsideSlimFaas(name string) bool {
	v, given := p.given[weirPrefix+name]
	return given && v.by != systemSlimFaas
}

// hasTriggers reports whether a value of SlimFaas/Scale has any.
func hasTriggers(text string) bool {
	var scale struct{ Triggers []json.RawMessage }
	return json.Unmarshal([]byte(text), &scale) == nil && len(scale.Triggers) > 0
}

// slimFaasReplacements say what to use in place of an ignored annotation.
var slimFaasReplacements = map[string]string{
	slimFaasPrefix + "Configuration": "For retries, set weir/retry-attempts and weir/retry-codes",
	slimFaasPrefix + "DefaultTrust":  "To admit fewer callers, set weir/keys",
}

// slimFaasWarnings returns a warning for each annotation of SlimFaas that weir ignores, or reads only in part.
func slimFaasWarnings(annotations map[string]string) (all []AnnotationWarning) {
	add := func(key, text string) {
		all = append(all, AnnotationWarning{Key: key, Reason: "IgnoredAnnotation", Text: text + ": see docs/guides/migrating.md#slimfaas"})
	}
	if hasTriggers(annotations[slimFaasScaleKey]) {
		add(slimFaasScaleKey, "weir does not evaluate the triggers of "+slimFaasScaleKey+". It scales by weir/type, and to zero only with weir/zero")
	}
	for _, key := range slices.Sorted(maps.Keys(annotations)) {
		if !isIgnoredSlimFaasKey(key) || strings.TrimSpace(annotations[key]) == "" {
			continue
		}
		text := "weir ignores the annotation " + truncate(key)
		if replacement := slimFaasReplacements[key]; replacement != "" {
			text += ". " + replacement
		}
		add(key, text)
	}
	return all
}

// isIgnoredSlimFaasKey is false for a misspelled key, which Parse reports.
func isIgnoredSlimFaasKey(key string) bool {
	if !strings.HasPrefix(key, slimFaasPrefix) || key == defaultVisibilityKey || key == pathVisibilityKey {
		return false
	}
	return !slices.Contains(knownKeys(), key) && similarKey(stripInvisible(key)) == ""
}
