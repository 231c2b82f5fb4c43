package client

import "strings"

// fillFromLegacy is only for an older weir, whose description has some values only as parts of sentences.
func (d *Description) fillFromLegacy() {
	if d.MissingReason == "" {
		d.MissingReason, _, _ = strings.Cut(d.Missing, ":")
	}
	for i, p := range d.Pods {
		if exit, output, found := strings.Cut(p.LastExit, "; last output: "); found && p.Exit == "" {
			d.Pods[i].Exit, d.Pods[i].LastOutput = exit, strings.Split(output, " | ")
		}
	}
}
