package build

import (
	"maps"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/local/stack"
)

// watchMetadata applies labels and annotations until the builds have ended, so that a slow build does not keep a removed
// key valid. It calls report when Load has a new result.
func (p *Project) watchMetadata(building *sync.WaitGroup, report func(error)) {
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
			copyMetadata(p.read, file)
			corrected = p.rejected.Swap(nil) != nil
		}
		if p.publishMetadata() || corrected {
			report(nil)
		}
	}
}

// publishMetadata gives the functions of Load the labels and annotations of p.read.
func (p *Project) publishMetadata() (changed bool) {
	last := p.built.Load()
	next := *last
	next.Functions = nil
	for _, e := range last.Functions {
		next.Functions = append(next.Functions, e.Clone())
	}
	changed = copyMetadata(&next, p.read)
	p.built.Store(&next)
	return changed
}

// copyMetadata copies the labels and annotations of the functions that both files have.
func copyMetadata(to, from *stack.File) (changed bool) {
	for _, e := range to.Functions {
		for _, source := range from.Functions {
			if source.Name == e.Name && (!maps.Equal(e.Labels, source.Labels) || !maps.Equal(e.Annotations, source.Annotations)) {
				e.Labels, e.Annotations, changed = source.Labels, source.Annotations, true
			}
		}
	}
	return changed
}
