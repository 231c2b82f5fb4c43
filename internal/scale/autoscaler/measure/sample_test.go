package measure

import "testing"

func TestSampleSize(t *testing.T) {
	for pods, want := range map[int]int{0: 0, 1: 1, 3: 3, 4: 4, 10: 7, 50: 12, 1000: 16, 100000: 16} {
		if got := sampleSize(pods); got != want {
			t.Errorf("%d pods: %d are read, expected %d", pods, got, want)
		}
	}
}
