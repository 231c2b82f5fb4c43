package queue

// ConsumerKeeper is a Store that needs a limited resource for each lane that has been fetched from.
type ConsumerKeeper interface {
	// SetUnservedLanes names the lanes whose items no instance will run for now. The store may give their resources to
	// others. It keeps their items.
	SetUnservedLanes([]Lane)
}

// reportUnservedLanes tells the store which lanes have calls for a function that does not exist. Another instance may
// know a function that this one does not, as during an update that adds a namespace.
func (q *Queue) reportUnservedLanes(backlogs map[Lane]Backlog) {
	store, ok := q.cfg.Store.(ConsumerKeeper)
	if !ok {
		return
	}
	var unserved []Lane
	for lane := range backlogs {
		if !q.queueOf(lane).canDeliver() && !q.peers.serve(lane) {
			unserved = append(unserved, lane)
		}
	}
	store.SetUnservedLanes(unserved)
}
