package resource

// machineMemory is a source for the memory of the whole machine, in bytes.
type machineMemory func() (total, available uint64, err error)

func (m machineMemory) Read(dst []Sample) ([]Sample, error) {
	total, available, err := m()
	if err != nil {
		return dst, err
	}
	return append(dst, Sample{Used: total - min(total, available), Limit: total}), nil
}
