package spelling

import "testing"

func TestName(t *testing.T) {
	known := []string{"port", "mode", "max_inflight", "max_queue", "max_fds", "read_timeout", "write_timeout", "com.openfaas.scale.zero", "com.openfaas.scale.zero-duration"}
	for name, want := range map[string]string{
		"max_inflght":                      "max_inflight",
		"max_infilght":                     "max_inflight",
		"max-inflight":                     "max_inflight",
		"MAX_INFLIGHT":                     "max_inflight",
		"maxinflights":                     "max_inflight",
		"max_queu":                         "max_queue",
		"max_fd":                           "max_fds",
		"write_timout":                     "write_timeout",
		"com.openfaas.scale.zero_duration": "com.openfaas.scale.zero-duration",
		"com.openfass.scale.zero":          "com.openfaas.scale.zero",
		"prot":                             "port",
		"node":                             "",
		"sport":                            "",
		"max_memory":                       "",
		"":                                 "",
	} {
		if got := Suggest(name, known); got != want {
			t.Errorf("%q: %q, want %q", name, got, want)
		}
	}
}
