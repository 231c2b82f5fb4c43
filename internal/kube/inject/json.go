package inject

import (
	"cmp"
	"encoding/json"
	"strings"
)

// parseJSON parses one JSON value. The parser of YAML rejects some, such as those with surrogate pairs.
func parseJSON(source string) (*node, error) {
	if !json.Valid([]byte(source)) { // this also limits the depth
		return nil, errorAt(0, "invalid JSON")
	}
	decoder := json.NewDecoder(strings.NewReader(source))
	decoder.UseNumber()
	return readJSON(decoder, source, 0)
}

func readJSON(decoder *json.Decoder, source string, depth int) (*node, error) {
	start := len(source) - len(strings.TrimLeft(source[decoder.InputOffset():], " \t\r\n,:"))
	token, err := decoder.Token()
	if err != nil {
		return nil, errorAt(start, "invalid JSON: %v", err)
	}
	var n *node
	switch token := token.(type) {
	case string:
		n = quotedStringNode(token)
	case json.Number:
		n = &node{kind: kindNumber, value: string(token), plain: true}
	case bool:
		n = boolNode(token)
	case nil:
		n = &node{kind: kindNull}
	case json.Delim:
		var children []*node
		n = &node{kind: kindList, flow: true, flaw: tooDeepError(start, depth)}
		for decoder.More() {
			child, err := readJSON(decoder, source, depth+1)
			if err != nil {
				return nil, err
			}
			children, n.flaw = append(children, child), cmp.Or(n.flaw, child.flaw)
		}
		if _, err := decoder.Token(); err != nil {
			return nil, errorAt(start, "invalid JSON: %v", err)
		}
		if token == '[' {
			n.items = children
		} else {
			n.setFields(children)
		}
	}
	n.start, n.open, n.end = start, start, int(decoder.InputOffset())
	return n, nil
}
