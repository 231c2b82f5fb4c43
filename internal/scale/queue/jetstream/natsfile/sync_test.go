package natsfile

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
)

// A new version of the server may rename its private fields, or set them again. TestPowerCutsLoseNothing checks their effect.
func TestDeferredSyncsOutlastAChangeOfLimits(t *testing.T) {
	srv, err := server.NewServer(&server.Options{DontListen: true, NoSigs: true, JetStream: true, StoreDir: t.TempDir(), SyncAlways: true})
	if err != nil {
		t.Fatal(err)
	}
	srv.Start()
	defer srv.Shutdown()
	srv.ReadyForConnections(time.Minute)
	conn, err := nats.Connect("", nats.InProcessServer(srv))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	js, _ := conn.JetStream()
	if _, err := js.AddStream(&nats.StreamConfig{Name: "calls"}); err != nil {
		t.Fatal(err)
	}
	StoreOf(srv, "missing").DeferSyncs()
	StoreOf(srv, "calls").DeferSyncs()
	if _, err := js.UpdateStream(&nats.StreamConfig{Name: "calls", MaxMsgs: 10}); err != nil {
		t.Fatal(err)
	}
	files := StoreOf(srv, "calls").files
	for name, want := range map[string]bool{"syncAlways": false, "syncOnFlush": true} {
		if got := field(files, name).Interface().(*atomic.Bool).Load(); got != want {
			t.Errorf("%s is %v", name, got)
		}
	}
	if !field(files, "fip").Elem().Bool() {
		t.Error("the server acknowledges a message before it writes it")
	}
}
