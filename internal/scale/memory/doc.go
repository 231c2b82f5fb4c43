// Package memory divides weir's own memory among the requests and calls, so that no load gets weir killed.
//
// Whatever grows with the load reserves an estimate of its size from one Budget, before it allocates. Estimates alone would
// miss the store and the caches, and measurements alone would be too late for a burst. So the Budget has both: its size is what
// the limit leaves beside the memory that was measured, but that nobody has reserved.
//
// # The size of the budget
//
// With a limit of 512 MiB and an idle weir, the budget is:
//
//	512 MiB  the limit, less what other processes in the cgroup take
//	-28 MiB  a margin for the program's code and the kernel; Go's runtime may use the other 484 MiB
//	-60 MiB  room for garbage, without which the collector would run all the time
//	-24 MiB  live memory without a reservation, as measured after the last collection
//	400 MiB  for reservations
//
// # The store's share
//
// The embedded store reserves nothing, so it counts as live memory: if it grows by 100 MiB, the next measurement makes the budget
// 300 MiB. It limits itself, in package jetstream/embedded. Its index may take 65 % of the limit less 80 MiB, which is 280 of
// 512 MiB, and the keys of queued calls have further room (indexshare.go). The loaded blocks of each stream may take a
// sixteenth of the limit, and more while Budget.SpareForReads finds memory (blockcache.go). writes.go slows writes in a shortage.
//
// # Who gets how much
//
// Each function has an Account for each Kind of use. An account may hold a multiple of the memory that is still free, which is
// how network switches divide a shared buffer among their ports. For requests, the multiple is 12. One function can therefore
// take 369 of the 400 MiB, because that is 12 times the 31 MiB that it leaves. A second function still gets 28 of these 31 MiB.
// As the requests of the first end, its new ones are rejected until both hold 192 MiB, and 16 MiB are free.
//
// No function thus needs a fixed quota, and none can take everything. Some kinds also have a pool, which limits all their accounts
// together. The table in rules.go has the numbers and their reasons.
//
// # The ways to reserve
//
// The methods of Reservation differ in what they do when there is no room. New work is rejected:
//
//   - TryAdd is for work that has not begun.
//   - TryGrow is for a request that has, and still succeeds when new ones are rejected.
//   - TryMoveTo takes a reservation to another account.
//
// Work that weir has accepted waits:
//
//   - Wait is for a known size.
//   - WaitForUpTo is for an upper bound that is seldom reached, and takes no more than the account's share.
//   - WaitToWrite is for a write to the store, and also waits while the store has no memory for its blocks.
//
// Add and MoveTo always succeed, and are for memory that is in use already.
//
// Each step of a call has its own account, so the calls that begin cannot take the memory that others need to end. Only the bodies
// of HTTP/2 arrive before anybody can reserve for them; see Budget.PauseInput.
package memory
