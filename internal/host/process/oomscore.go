package process

import (
	"os"
	"strconv"
	"strings"
	"sync"
)

const (
	// oomPenalty makes the kernel judge a child as if it had another fifth of all memory. That is more than weir or
	// fwatchdog have, and less than a program that has run away.
	oomPenalty  = 200
	maxOOMScore = 1000
)

// oomScore raises the oom_score_adj of this process while it forks. Setting that of the child afterwards would miss
// the processes that it has started by then. Its zero value does nothing.
type oomScore struct {
	file *os.File

	mu    sync.Mutex
	forks int
	own   string // from before them; weir may change it at any time
}

// RaiseChildOOMScore makes Linux kill the children before this process when memory runs out. Call it before Start.
func (r *Reaper) RaiseChildOOMScore() {
	r.oomScore.file, _ = os.OpenFile("/proc/self/oom_score_adj", os.O_RDWR, 0)
}

// ChildOOMScore returns the oom_score_adj that RaiseChildOOMScore gives to the children of a process with the score own.
func ChildOOMScore(own string) string {
	score, err := strconv.Atoi(strings.TrimSpace(own))
	if err != nil || score == -maxOOMScore { // the user has forbidden all kills
		return own
	}
	return strconv.Itoa(min(score+oomPenalty, maxOOMScore))
}

// addPendingForks changes the number of forks in progress.
func (s *oomScore) addPendingForks(n int) {
	if s.file == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.forks == 0 {
		var text [8]byte
		length, _ := s.file.ReadAt(text[:], 0)
		s.own = string(text[:length])
		_, _ = s.file.WriteString(ChildOOMScore(s.own))
	}
	s.forks += n
	if s.forks == 0 {
		_, _ = s.file.WriteString(s.own)
	}
}
