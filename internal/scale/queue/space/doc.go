// Package space divides the disk space of the queue's store among its lanes, so that the backlog of one function cannot
// stop the others.
//
// A lane may hold a multiple of what is still free, which is its Share. With NewCallShare, which is 15, a single function
// can fill 15/16 of the store. Whoever adds an item first asks a Keeper, and reports whether the item was stored:
//
//	done, ok := keeper.Take(lane, len(data), space.NewCallShare)
//	if !ok {
//		return space.ErrShareUsed
//	}
//	_, duplicate, err := store.Put(ctx, lane, data, key)
//	done(err == nil && !duplicate)
//
// A Keeper answers at once. Waiters adds a wait of some seconds, which slows a producer down instead of rejecting it.
package space
