package proxy

import (
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// socketsOnly has no memory for larger buffers.
type socketsOnly struct{ held, limit atomic.Int64 }

func (*socketsOnly) ChangeBuffers(int64) bool { return false }

func (*socketsOnly) AfterNearlyFull(func()) func() bool { panic("a tunnel does not watch the memory") }

func (m *socketsOnly) ChangeSockets(delta int64) bool {
	fits := m.held.Load()+delta <= m.limit.Load()
	if fits {
		m.held.Add(delta)
	}
	return fits
}

func TestSlowReaderOfATunnelIsCutOnlyWithoutMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, front := net.Pipe()
		back, server := net.Pipe()
		var m socketsOnly
		m.limit.Store(blockedWriteSize)
		go Tunnel(front, back, nil, &m)
		text := strings.Repeat("0123456789", 1000)
		go io.WriteString(server, text)
		for _, want := range []string{text[:1503], text[1503:5000]} {
			time.Sleep(time.Minute)
			got := make([]byte, len(want))
			if _, err := io.ReadFull(client, got); err != nil || string(got) != want {
				t.Fatalf("after a pause: %v, %.20q", err, got)
			}
		}
		m.limit.Store(0)
		time.Sleep(time.Second)
		if n, err := client.Read(make([]byte, 1)); err == nil || m.held.Load() != 0 {
			t.Errorf("without memory: read %d bytes, and %d are held", n, m.held.Load())
		}
		client.Close()
	})
}
