package process

import (
	"io"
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
	own  int

	mu    sync.Mutex
	forks int
}

// SacrificeChildren makes Linux kill the children before this process when memory runs out. Call it before Start.
func (r *Reaper) SacrificeChildren() {
	file, err := os.OpenFile("/proc/self/oom_score_adj", os.O_RDWR, 0)
	if err != nil {
		return
	}
	text, _ := io.ReadAll(file)
	own, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil || own == -maxOOMScore { // the user has forbidden all kills
		_ = file.Close()
		return
	}
	r.oomScore.file, r.oomScore.own = file, own
}

// addForks changes the number of forks in progress.
func (s *oomScore) addForks(n int) {
	if s.file == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.forks += n
	score := s.own
	if s.forks > 0 {
		score = min(score+oomPenalty, maxOOMScore)
	}
	_, _ = s.file.WriteString(strconv.Itoa(score))
}
