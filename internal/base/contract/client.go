package contract

// NamesClient reports whether a proxy has written the address of its client into a request's header.
func NamesClient(h map[string][]string) bool {
	return hasValue(h[HeaderForwardedFor]) || hasValue(h["Forwarded"]) || hasValue(h["X-Real-Ip"])
}

func hasValue(values []string) bool { return len(values) > 1 || len(values) == 1 && values[0] != "" }
