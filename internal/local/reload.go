package local

import (
	"slices"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/local/program"
)

// Reload reads the stack file again. It adds and removes functions, and replaces replicas with
// changed settings one by one. If the file has mistakes, nothing changes, and the error is like
// that of New. A version that did not start gets another attempt.
func (p *Provider) Reload() error { return p.reload(true) }

// ApplyChanges is Reload for files that have changed: a version that did not start stays out until its own definition changes.
func (p *Provider) ApplyChanges() error { return p.reload(false) }

func (p *Provider) reload(retry bool) error {
	p.reloading.Lock()
	defer p.reloading.Unlock()
	s, err := program.Load(p.cfg.Load, p.cfg.Namespace)
	if err != nil {
		p.RejectStack(err)
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stackStatus = function.StackStatus{Unbuilt: s.Unbuilt}
	p.logMessages(s)
	p.batchStops(func() { p.applyStackDefinitions(s, retry) })
	return nil
}

// DirectoriesInUse returns the working directories in which a replica runs, or may start without another reload. It first
// waits until the processes of a killed weir have ended, whose directories it does not know.
func (p *Provider) DirectoriesInUse() (dirs []string) {
	<-p.orphansEnded
	p.reloading.Lock() // a reload that has read its functions is about to use them
	defer p.reloading.Unlock()
	p.mu.Lock()
	defer p.mu.Unlock()
	replicas := slices.Clone(p.retired)
	for _, w := range p.functions {
		replicas = append(replicas, w.active...)
		dirs = append(dirs, w.def.Directory)
		if d := w.pendingAlternative(); d != nil {
			dirs = append(dirs, d.Directory)
		}
	}
	for _, r := range replicas {
		dirs = append(dirs, r.def.Directory)
	}
	return dirs
}

func (p *Provider) applyStackDefinitions(s *program.Stack, retry bool) {
	var changed []*workload
	known := map[function.Ref]bool{}
	for _, definition := range s.Functions {
		d := program.NewVersion(definition)
		known[d.Ref] = true
		w := p.functions[d.Ref]
		if w != nil && (w.def.Addr != "") == (d.Addr != "") {
			d.InheritRelease(w.def.Definition)
			d = w.fallback.AfterReload(w.def, d, retry)
			if !d.SameProcess(w.def) {
				changed = append(changed, w)
			}
			p.redefine(w, d)
			continue
		}
		if w != nil {
			p.removeWorkload(w)
		}
		w = p.addWorkload(d)
		p.reportInvalidSettings(w)
		w.publish()
	}
	for ref, w := range p.functions {
		if !known[ref] {
			p.removeWorkload(w)
		}
	}
	for _, w := range changed {
		w.stopReplicasLosingDependency()
	}
	for _, w := range changed {
		w.publish() // what its replicas wait for is known only now
	}
}

// stopReplicasLosingDependency stops the old replicas that are about to lose a dependency. If they served until the new ones
// are ready, they could not save to it.
func (w *workload) stopReplicasLosingDependency() {
	for _, r := range slices.Clone(w.active) {
		isLost := func(other *replica) bool {
			return r.dependsOn(other) && other.isStopPending() && other.hasProcess() && !other.workload.hasProcess()
		}
		if r.isOutdated() && slices.ContainsFunc(w.provider.retired, isLost) {
			w.provider.retire(r)
			w.startMissingReplicas()
		}
	}
}

func (p *Provider) removeWorkload(w *workload) {
	w.stopAll()
	delete(p.functions, w.def.Ref)
	p.room.Remove(w.room)
	if p.fleet != nil {
		p.fleet.Delete(w.def.Ref)
	}
}

func (p *Provider) redefine(w *workload, d *program.Version) {
	changed := !slices.Equal(w.def.InvalidSettings, d.InvalidSettings)
	if before := &w.def.Spec; w.want == 0 && !d.Spec.ScaleToZero && (before.ScaleToZero || before.Stopped) {
		w.scaled = false // the autoscaler starts the minimum again
	}
	w.describeForRoom()
	w.room.OnReload(!d.SameProcess(w.def))
	if d.SameProcess(w.def) {
		d.Port = w.def.Port
	} else {
		if d.Spec.ScaleToZero && len(w.active) > 0 && w.room.CountSleepers() == len(w.active) {
			w.resize(0) // the next request starts it
		}
		w.visitorError = ""
		w.newVersion = newVersion{pending: true}
		w.revision++
		w.revisionFirstLine = w.history.NextLine()
	}
	limitedToOne := d.OneCopy && !w.def.OneCopy
	w.def = d
	for _, r := range w.active {
		if r.def.SameProcess(d) {
			r.needs = d.Needs
		}
		select {
		case r.reloaded <- struct{}{}:
		default:
		}
	}
	w.applySchedule()
	w.bumpVersion()
	if changed {
		p.reportInvalidSettings(w)
	}
	limit := w.maxReplicas()
	if limitedToOne {
		limit = 1
	}
	if w.want > limit && p.running {
		w.resize(limit) // a new replica could not start beside the others
	}
	w.publish()
	if !w.replaceOutdatedReplicas() {
		p.goroutines.Go(func() { p.finishUpdate(w, d) })
	}
}

// finishUpdate replaces replicas until all have the definition d, or until there is a newer one.
func (p *Provider) finishUpdate(w *workload, d *program.Version) {
	for {
		changed := p.fleet.Changed()
		p.mu.Lock()
		done := w.def != d || w.replaceOutdatedReplicas()
		p.mu.Unlock()
		if done {
			return
		}
		select {
		case <-changed:
		case <-p.done:
			return
		}
	}
}

// reportInvalidSettings creates an event for each invalid label and annotation.
func (p *Provider) reportInvalidSettings(w *workload) {
	for _, setting := range w.def.InvalidSettings {
		message := w.def.Source.PositionOfSetting(setting).Sprintf("%s; %s", setting, setting.Consequence())
		p.warn(w.def.Ref, "BadSetting", message)
	}
}
