package jetstream

import (
	"context"

	"github.com/weir-run/weir/internal/scale/queue/jetstream/embedded"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// embeddedLetters wraps the letterStream of the embedded server.
type embeddedLetters struct {
	*letterStream
	server *embedded.Server
}

func newEmbeddedLetters(letters *letterStream, server *embedded.Server) *embeddedLetters {
	return &embeddedLetters{letterStream: letters, server: server}
}

func (s *embeddedLetters) AddDeadLetter(ctx context.Context, lane storage.Lane, id storage.ID, letter []byte) error {
	if err := s.server.CheckDisk(ctx, len(letter)); err != nil {
		return err
	}
	if err := s.letterStream.AddDeadLetter(ctx, lane, id, letter); err != nil {
		return err
	}
	s.server.LimitBlocks(s.cfg.lettersName())
	return s.server.Commit(ctx, s.cfg.lettersName(), false)
}

func (s *embeddedLetters) DeadLetterUsage(ctx context.Context) (storage.Usage, error) {
	return s.usage(ctx, s.server.Limits().Letters)
}
