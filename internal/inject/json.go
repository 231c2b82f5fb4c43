package inject

import (
	"encoding/json"
	"strings"
)

// parseJSON parses one valid JSON value. The parser of YAML rejects some, such as those with surrogate pairs.
func parseJSON(source string) (*node, error) {
	decoder := json.NewDecoder(strings.NewReader(source))
	decoder.UseNumber()
	return readJSON(decoder, source, 0)
}

func readJSON(decoder *json.Decoder, source string, depth int) (*node, error) {
	start := len(source) - len(strings.TrimLeft(source[decoder.InputOffset():], " \t\r\n,:"))
	if depth > maxDepth {
		return nil, tooDeep(start)
	}
	token, err := decoder.Token()
	if err != nil {
		return nil, problemAt(start, "invalid JSON: %v", err)
	}
	var n *node
	switch token := token.(type) {
	case string:
		n = quoted(token)
	case json.Number:
		n = &node{kind: number, value: string(token), plain: true}
	case bool:
		n = truth(token)
	case nil:
		n = &node{kind: null}
	case json.Delim:
		var children []*node
		for decoder.More() {
			child, err := readJSON(decoder, source, depth+1)
			if err != nil {
				return nil, err
			}
			children = append(children, child)
		}
		if _, err := decoder.Token(); err != nil {
			return nil, problemAt(start, "invalid JSON: %v", err)
		}
		n = &node{kind: list, flow: true}
		if token == '[' {
			n.items = children
		} else if err := n.setFields(children); err != nil {
			return nil, err
		}
	}
	n.start, n.open, n.end = start, start, int(decoder.InputOffset())
	return n, nil
}
