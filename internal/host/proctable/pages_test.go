package proctable

import (
	"os"
	"testing"
)

// smaps is an excerpt of /proc/PID/smaps.
const smaps = `00400000-00861000 r-xp 00000000 fe:00 1234    /usr/bin/fwatchdog
Size:               4484 kB
Rss:                3968 kB
Anonymous:             0 kB
VmFlags: rd ex mr mw me
00861000-00d20000 r--p 00461000 fe:00 1234    /usr/bin/fwatchdog
Rss:                4412 kB
Anonymous:             4 kB
00d20000-00d86000 rw-p 00920000 fe:00 1234    /usr/bin/fwatchdog
Anonymous:             0 kB
7f00000000-7f00001000 r--p 00000000 fe:00 99  /lib/ld.so
Anonymous:             0 kB
7f00002000-7f00003000 r--p 00000000 00:00 0   [vvar]
Anonymous:             0 kB
`

func TestUnchangedMappings(t *testing.T) {
	// Not relocated constants, data, or another file.
	if got := readOnlyProgramMappings(smaps); len(got) != 1 || got[0].Start != 0x400000 || got[0].End != 0x861000 {
		t.Errorf("%+v, want only the first", got)
	}
}

func TestProgramRunsAfterRelease(t *testing.T) {
	for range 3 {
		ReleaseExecutablePages()
		if _, err := os.ReadFile("/proc/self/smaps"); err != nil {
			t.Fatal(err)
		}
	}
}

func FuzzUnchangedMappings(f *testing.F) {
	f.Add(smaps)
	f.Add("1-0 r--p 0 0 1 x\nAnonymous: 0 kB\n")
	f.Fuzz(func(t *testing.T, text string) {
		for _, m := range readOnlyProgramMappings(text) {
			if m.Start >= m.End {
				t.Errorf("%+v", m)
			}
		}
	})
}
