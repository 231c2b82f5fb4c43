package wait

import (
	"os"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Alarm is a timer of the kernel, for a time that is rarely reached. In a process that has little to do, setting
// a time.Timer wakes another thread, which wakes again at that time even if the timer was stopped.
type Alarm struct {
	file *os.File
	raw  syscall.RawConn
}

// NewAlarm returns an Alarm that is not set. It calls ring when the time is reached, and sometimes without reason.
func NewAlarm(ring func()) (*Alarm, error) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_CLOEXEC|unix.TFD_NONBLOCK)
	if err != nil {
		return nil, os.NewSyscallError("timerfd_create", err)
	}
	a := &Alarm{file: os.NewFile(uintptr(fd), "alarm")}
	a.raw, _ = a.file.SyscallConn() // fails only for nil
	go func() { _ = a.raw.Read(func(uintptr) bool { ring(); return false }) }()
	return a, nil
}

// Set makes the alarm ring after d, or not at all if d is 0.
func (a *Alarm) Set(d time.Duration) {
	_ = a.raw.Control(func(fd uintptr) { // an ordinary system call would wake the runtime's monitor thread
		spec := unix.ItimerSpec{Value: unix.NsecToTimespec(int64(d))}
		_, _, _ = syscall.RawSyscall6(unix.SYS_TIMERFD_SETTIME, fd, 0, uintptr(unsafe.Pointer(&spec)), 0, 0, 0)
	})
}

// Close releases the alarm.
func (a *Alarm) Close() { _ = a.file.Close() }
