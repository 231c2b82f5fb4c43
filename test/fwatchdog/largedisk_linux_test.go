package fwatchdog_test

import "testing"

//test:slow
func TestHibernatesWithLessThanAPercentOfALargeDiskFree(t *testing.T) {
	t.Parallel()
	cmd := afterShell(t, "rm -f image && truncate -s 200G image && "+
		"PATH=$PATH:/usr/sbin:/sbin mkfs.ext4 -q -m 0 -N 1000 -O ^has_journal,sparse_super2 -E lazy_itable_init=1,nodiscard image && "+
		"mount -o loop,noinit_itable image disk && fallocate -l $(($(df -B1 --output=avail disk | tail -n 1) - (1 << 30))) disk/other")
	s := startSubjectBy(t, cmd, "counter", "hibernate_dir="+cmd.Dir+"/disk")
	s.WaitLog("the handler hibernates, and has freed")
}
