package resource

import "bytes"

// machineMemory is a source for the memory of the whole machine, in bytes.
type machineMemory func() (total, available uint64, err error)

func (m machineMemory) Read(dst []Sample) ([]Sample, error) {
	total, available, err := m()
	if err != nil {
		return dst, err
	}
	return append(dst, Sample{Used: total - min(total, available), Limit: total}), nil
}

// numberInLine returns number i, counted from 0, after the prefix of a line.
func numberInLine(text []byte, prefix string, i int) (n uint64, ok bool) {
	for line := range bytes.Lines(text) {
		if rest, ok := bytes.CutPrefix(line, []byte(prefix)); ok {
			if fields := bytes.Fields(rest); i < len(fields) {
				return parseNumber(fields[i])
			}
		}
	}
	return 0, false
}
