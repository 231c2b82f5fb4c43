package queue

import "github.com/weir-run/weir/internal/scale/queue/storage"

// reportUnservedLanes tells the store which lanes have calls for a function that does not exist. Another instance may
// know a function that this one does not, as during an update that adds a namespace.
func (q *Queue) reportUnservedLanes(backlogs map[storage.Lane]storage.Backlog) {
	store, ok := q.cfg.Store.(storage.ConsumerKeeper)
	if !ok {
		return
	}
	var unserved []storage.Lane
	for lane := range backlogs {
		if !q.queueOf(lane).canDeliver() && !q.peers.serve(lane) {
			unserved = append(unserved, lane)
		}
	}
	store.SetUnservedLanes(unserved)
}
