package function

import (
	"slices"
	"strings"
)

// cronTopic is the topic of OpenFaaS's connector for schedules.
const cronTopic = "cron-function"

// connectorWarnings returns at most one warning about a schedule, and one about a broker's topics. Only OpenFaaS's
// connectors act on these annotations, and weir cannot know whether one runs.
func connectorWarnings(annotations map[string]string) (all []AnnotationWarning) {
	add := func(key, when, recipe string) {
		text := "weir itself makes no calls for the annotation " + key + ". Unless you run a connector for it, " +
			"nothing calls the function " + when + ": see docs/guides/other-tools.md#" + recipe
		all = append(all, AnnotationWarning{Key: key, Reason: "NeedsConnector", Text: text})
	}
	topics := strings.Fields(strings.ReplaceAll(annotations["topic"], ",", " "))
	switch {
	case strings.TrimSpace(annotations["schedule"]) != "":
		add("schedule", "at those times", "calls-on-a-schedule")
	case slices.Contains(topics, cronTopic):
		add("topic", "on a schedule", "calls-on-a-schedule")
	}
	if slices.ContainsFunc(topics, func(topic string) bool { return topic != cronTopic }) {
		add("topic", "for those messages", "messages-from-a-broker")
	}
	return all
}
