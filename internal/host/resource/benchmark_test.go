package resource

import (
	"os"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// benchDescriptors is the number of open descriptors, in this process and in the handler.
const benchDescriptors = 10_000

// BenchmarkSample reads all sources on this machine. The metric cpu-ns is the CPU time of
// the whole process.
func BenchmarkSample(b *testing.B) {
	needDescriptors(b, benchDescriptors+100)
	for range benchDescriptors {
		f, err := os.Open(os.DevNull)
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { f.Close() })
	}
	child := startHelper(b, benchDescriptors, 0)

	root := newHostFS()
	bytes, inodes := newDisk(os.TempDir())
	handler := newHandlerDescriptors(root, func() int { return child.pid })
	sources := []struct {
		name   string
		source Source
	}{
		{"memory", newMemorySource(root)}, {"pids", newPidsSource(root)}, {"own", newOwnDescriptors(root)},
		{"handler", handler}, {"bytes", bytes}, {"inodes", inodes},
	}
	b.Run("all", func(b *testing.B) {
		measure(b, func(dst []Sample) (all []Sample, err error) {
			for _, s := range sources {
				if dst, err = s.source.Read(dst); err != nil && err != ErrNoData {
					return dst, err
				}
			}
			return dst, nil
		})
	})
	for _, s := range sources {
		b.Run(s.name, func(b *testing.B) { measure(b, s.source.Read) })
	}
}

func measure(b *testing.B, read func([]Sample) ([]Sample, error)) {
	samples, err := read(nil)
	if err != nil && err != ErrNoData {
		b.Fatal(err)
	}
	b.ReportAllocs()
	before := cpu(b)
	for b.Loop() {
		samples, _ = read(samples[:0])
	}
	b.ReportMetric(float64((cpu(b)-before).Nanoseconds())/float64(b.N), "cpu-ns/op")
}

func cpu(b *testing.B) time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(unix.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
