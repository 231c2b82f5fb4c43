package e2e

import (
	"fmt"
	"testing"
)

func TestEveryInstanceShowsTheLeadersDecision(t *testing.T) {
	requireCluster(t)
	r := sharedRelease(t)
	f := r.deploy(t, scaleToZero("explained", nil))
	for _, w := range r.instances(t, 2) {
		eventually(t, w.name+" shows a decision", func() error {
			s, err := w.scaling(f.name)
			if err == nil && s.Reason == "" {
				err = fmt.Errorf("%+v", s)
			}
			return err
		})
	}
}
