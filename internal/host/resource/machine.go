package resource

// machineMemory is a source for the memory of the whole machine, in bytes.
type machineMemory func() (total, available uint64, err error)

func (m machineMemory) read(dst []sample) ([]sample, error) {
	total, available, err := m()
	if err != nil {
		return dst, err
	}
	return append(dst, sample{used: total - min(total, available), limit: total}), nil
}
