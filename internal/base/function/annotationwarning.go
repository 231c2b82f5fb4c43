package function

// AnnotationWarning is about an annotation of another system that weir does not act on. It is no InvalidSetting,
// because the annotation may be right, and meant for another program.
type AnnotationWarning struct {
	Key string
	// Reason is one CamelCase word for an Event.
	Reason string
	Text   string
}

// AnnotationWarnings returns the warnings for the annotations of a function, always in the same order.
func AnnotationWarnings(annotations map[string]string) []AnnotationWarning {
	return append(connectorWarnings(annotations), slimFaasWarnings(annotations)...)
}
