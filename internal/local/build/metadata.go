package build

import (
	"maps"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/local/stack"
)

// watchKeys applies weir/keys until the builds have ended, so that a slow build does not keep a removed
// key valid. It calls report when Load has a new result.
func (p *Project) watchKeys(building *sync.WaitGroup, report func(error)) {
	done := make(chan struct{})
	go func() {
		building.Wait()
		close(done)
	}()
	var changes debouncer
	p.rejected.Store(nil)
	for {
		select {
		case <-done:
			return
		case <-time.After(watchInterval):
		}
		corrected := false
		if sum, shortened := p.reader.CurrentChecksum(); changes.isSettled(sum, shortened) && sum != p.reader.LastReadChecksum() {
			p.sum = "" // the next Build applies the other changes
			file, err := p.readStack()
			if err != nil {
				p.rejected.Store(&err)
				report(err)
				continue
			}
			copyAllKeys(p.read, file)
			corrected = p.rejected.Swap(nil) != nil
		}
		if p.publishKeys() || corrected {
			report(nil)
		}
	}
}

// publishKeys gives the functions of Load the weir/keys of p.read.
func (p *Project) publishKeys() (changed bool) {
	last := p.built.Load()
	next := *last
	next.Functions = nil
	for _, e := range last.Functions {
		next.Functions = append(next.Functions, e.Clone())
	}
	changed = copyAllKeys(&next, p.read)
	p.built.Store(&next)
	return changed
}

// copyAllKeys calls copyKeys for the functions that both files have.
func copyAllKeys(to, from *stack.File) (changed bool) {
	for _, e := range to.Functions {
		for _, source := range from.Functions {
			if source.Name == e.Name && copyKeys(e, source) {
				changed = true
			}
		}
	}
	return changed
}

// copyKeys gives an old version the weir/keys of one that is not built yet, if that has any. Their removal and all other
// settings wait for the build, because they may suit only the new code.
func copyKeys(to, from *stack.Function) (changed bool) {
	labels, inLabels := withKeysOf(to.Labels, from.Labels)
	annotations, inAnnotations := withKeysOf(to.Annotations, from.Annotations)
	if !inLabels && !inAnnotations || maps.Equal(labels, to.Labels) && maps.Equal(annotations, to.Annotations) {
		return false
	}
	to.Labels, to.Annotations = labels, annotations
	return true
}

// withKeysOf returns a copy of old with the weir/keys of next, including misspelled ones, and whether next has any.
func withKeysOf(old, next map[string]string) (merged map[string]string, found bool) {
	merged = map[string]string{}
	maps.Copy(merged, old)
	maps.DeleteFunc(merged, function.MeansKeys)
	for name, text := range next {
		if function.MeansKeys(name, text) {
			merged[name], found = text, true
		}
	}
	return merged, found
}
