package storage

// Usage is what the items of a Store occupy, or its dead letters.
type Usage struct {
	// Items counts them by lane. Dead letters need not be counted while less than half of their space is used.
	Items map[Lane]int
	// MaxItems is the limit of one lane, or 0.
	MaxItems int
	// MaxTotal is how many of all lanes the store has memory for, or 0 if that is no limit.
	MaxTotal        int
	Bytes, MaxBytes int64
	// DiskFree is the disk's free space above DiskReserve, and may be negative. It is math.MaxInt64 if it is not known.
	DiskFree, DiskReserve int64
}

// The reserve is enough for ReserveLanes items of the maximum size, but is at most an eighth of the store.
const ReserveLanes = 64

// Reserve returns how many of a store's bytes only nearly empty lanes may use.
func Reserve(maxBytes int64, maxItemSize int) int64 {
	return min(maxBytes/8, ReserveLanes*int64(maxItemSize))
}
