package local

import (
	"strings"
	"testing"
)

//test:slow
func TestWarningsThatHibernationIgnoresTheSchedule(t *testing.T) {
	t.Parallel()
	const ignored = "the idle times of weir/schedule do not apply to hibernation, because "
	for name, c := range map[string]struct{ environment, want string }{
		"it applies":    {},
		"own idle time": {environment: "handler_idle_timeout: 1h", want: "handler_idle_timeout is set"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newFixture(t, `functions:
  f:
    fprocess: `+hello(t)+`
    environment: {mode: http, handler_sleep: hibernate, `+c.environment+`}
    annotations: {weir/zero: "true", weir/schedule: '{"Default":{"ScaleDownTimeout":[{"Time":"00:00","Value":3600}]}}'}
`)
			s.open().scale("f", 1)
			s.waitServing(1)
			s.stop()
			if log := s.log.String(); strings.Contains(log, ignored+c.want) != (c.want != "") {
				t.Errorf("want the warning %q in:\n%s", c.want, log)
			}
		})
	}
}
