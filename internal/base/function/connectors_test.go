package function

import (
	"os"
	"strings"
	"testing"
)

func TestConnectorWarnings(t *testing.T) {
	guide, err := os.ReadFile("../../../docs/guides/other-tools.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ topic, schedule, want string }{
		{"", "", ""},
		{" , ", " ", ""},
		{"cron-function", "0 2 * * *", "schedule#calls-on-a-schedule"},
		{"", "0 2 * * *", "schedule#calls-on-a-schedule"},
		{"cron-function", "", "topic#calls-on-a-schedule"},
		{"orders,refunds", "", "topic#messages-from-a-broker"},
		{"orders, cron-function", "0 2 * * *", "schedule#calls-on-a-schedule topic#messages-from-a-broker"},
	} {
		var got []string
		for _, w := range AnnotationWarnings(map[string]string{"topic": c.topic, "schedule": c.schedule}) {
			_, anchor, _ := strings.Cut(w.Text, "docs/guides/other-tools.md#")
			got = append(got, w.Key+"#"+anchor)
			if !strings.Contains(strings.ToLower(string(guide)), "\n## "+strings.ReplaceAll(anchor, "-", " ")+"\n") {
				t.Errorf("the guide has no heading for %q", w.Text)
			}
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("topic %q, schedule %q: got %q, want %q", c.topic, c.schedule, got, c.want)
		}
	}
}
