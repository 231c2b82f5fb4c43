package server

// UseDefaultStore makes weir store asynchronous calls in a directory, unless a setting names a store. Unlike
// WEIR_DATA_DIR, it moves no other file, such as the password. lock is called only if the directory is needed, and
// returns it locked. After an error, weir has no queue.
func (s *Config) UseDefaultStore(lock func() (dir string, err error)) error {
	if s.hasStore() {
		return nil
	}
	dir, err := lock()
	if err == nil {
		s.defaultStore = dir
	}
	return err
}
