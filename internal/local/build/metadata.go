package build

import (
	"maps"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/local/stack"
)

// watchKeys applies weir/keys and weir/owner-keys until the builds have ended, so that a slow build does not keep a removed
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

// publishKeys gives the functions of Load the keys of p.read.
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

// copyKeys gives an old version the keys of one that is not built yet. The removal of weir/keys, which opens the function, and
// all other settings wait for the build, because they may suit only the new code.
func copyKeys(to, from *stack.Function) (changed bool) {
	for _, annotation := range []string{function.KeysAnnotation, function.OwnerKeysAnnotation} {
		labels, inLabels := withKeysOf(annotation, to.Labels, from.Labels)
		annotations, inAnnotations := withKeysOf(annotation, to.Annotations, from.Annotations)
		wouldOpen := annotation == function.KeysAnnotation && !inLabels && !inAnnotations
		isSame := maps.Equal(labels, to.Labels) && maps.Equal(annotations, to.Annotations)
		if !wouldOpen && !isSame {
			to.Labels, to.Annotations = labels, annotations
			changed = true
		}
	}
	return changed
}

// withKeysOf returns a copy of old with one annotation of next, including misspelled ones, and whether next has any.
func withKeysOf(annotation string, old, next map[string]string) (merged map[string]string, found bool) {
	isMeant := func(name, text string) bool { return function.KeysAnnotationFor(name, text) == annotation }
	merged = map[string]string{}
	maps.Copy(merged, old)
	maps.DeleteFunc(merged, isMeant)
	for name, text := range next {
		if isMeant(name, text) {
			merged[name], found = text, true
		}
	}
	return merged, found
}
