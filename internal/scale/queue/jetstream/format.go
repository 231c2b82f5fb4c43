package jetstream

import (
	"github.com/nats-io/nats.go"

	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// These have storage.FormatVersion. Stored data may lack them.
const (
	// formatHeader is a header of each item.
	formatHeader = "Weir-Format"
	// formatMetadataKey is in the metadata of streams on external servers. The embedded one has embedded.FormatFile.
	formatMetadataKey = "weir.format"
)

func itemFormat(h nats.Header) int { return storage.ParseFormat(h.Get(formatHeader)) }
