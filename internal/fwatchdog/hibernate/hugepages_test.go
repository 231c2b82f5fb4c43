//go:build linux && (amd64 || arm64)

package hibernate

import (
	"fmt"
	"hash/crc32"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/host/proctable"
)

const sparseBlocks = 32

// runSparseSubject has a heap that may get huge pages. It fills three blocks, and uses one page of each other one.
// Its checksum ends with its setting for huge pages.
func runSparseSubject(setting string) {
	heap, _ := unix.Mmap(-1, 0, sparseBlocks*int(hugePageSize), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON)
	unix.Madvise(heap, unix.MADV_NOHUGEPAGE)
	var used []int
	for at := 0; at < len(heap); at += os.Getpagesize() {
		if at < 3*int(hugePageSize) || at%int(hugePageSize) == 0 {
			used = append(used, at)
			heap[at] = byte(len(used))
		}
	}
	unix.Madvise(heap, unix.MADV_HUGEPAGE)
	n, _ := strconv.Atoi(setting)
	unix.Prctl(unix.PR_SET_THP_DISABLE, uintptr(n&1), uintptr(n&^1), 0, 0)
	for {
		if _, err := os.Stdin.Read([]byte{0}); err != nil {
			return
		}
		sum := crc32.NewIEEE()
		for _, at := range used {
			sum.Write(heap[at : at+1])
		}
		now, _ := unix.PrctlRetInt(unix.PR_GET_THP_DISABLE, 0, 0, 0, 0)
		fmt.Println(sum.Sum32(), now)
	}
}

func needHugePages(t *testing.T) {
	mode, err := os.ReadFile("/sys/kernel/mm/transparent_hugepage/enabled")
	if err != nil || strings.Contains(string(mode), "[never]") || hugePageSize != 2<<20 {
		t.Skip("no transparent huge pages of 2 MiB")
	}
}

func TestHugePagesDoNotEnlargeAProgram(t *testing.T) {
	needHugePages(t)
	for name, setting := range map[string]string{"on": "0", "off": "1", "only where advised": "3"} {
		t.Run(name, func(t *testing.T) {
			all := startSubjects(t, "SPARSE="+setting)
			first := proctable.Process{PID: all[0].Pid()}
			before := first.MemoryBytes()
			if err := cycle(t.Context(), diskDir(t), all); err != nil {
				t.Fatal(err)
			}
			// khugepaged may fill eight blocks at any moment.
			if after := first.MemoryBytes(); after > before+int64(sparseBlocks*hugePageSize*2/3) {
				t.Errorf("it has grown from %d to %d MiB", before>>20, after>>20)
			}
			all.wantIntact(t)
		})
	}
}

func TestHugePageSettingOutlastsAFailure(t *testing.T) {
	needHugePages(t)
	for n := range int32(3) { // reading the setting, changing it, and the first madvise
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			all := startSubjects(t, "SPARSE=0")
			var next error = unix.EIO
			at(t, "call", n+1, func() error {
				err := next
				next = nil
				return err
			})
			if err := cycle(t.Context(), diskDir(t), all); err == nil {
				t.Error("no error")
			}
			all.wantIntact(t)
		})
	}
}

func TestOnlyFullBlocksMayBecomeHugePages(t *testing.T) {
	span := func(from, to uint64) pageRange {
		return pageRange{start: from * hugePageSize / 4, end: to * hugePageSize / 4}
	}
	empty := func(r pageRange) bool { return r.size() == 0 }
	blocks, scattered := splitByHugePage([]pageRange{span(1, 2), span(3, 7), span(8, 12), span(15, 25)})
	if want := []pageRange{span(8, 12), span(16, 24)}; !slices.Equal(slices.DeleteFunc(blocks, empty), want) {
		t.Errorf("the blocks are %v, want %v", blocks, want)
	}
	if want := []pageRange{span(1, 2), span(3, 4), span(4, 7), span(15, 16), span(24, 25)}; !slices.Equal(slices.DeleteFunc(scattered, empty), want) {
		t.Errorf("the rest is %v, want %v", scattered, want)
	}
}
