package jetstream

import (
	"context"
	"errors"
	"strings"
	"testing"
)

func TestErrorsAndLogHaveNoID(t *testing.T) {
	t.Parallel()
	server := startNATS(t, `authorization { users: [{user: a, password: a, permissions: {publish: {deny: ["weir.r.>"]}}}] }`)
	s, log := openLogged(t, Config{URL: server.URL, User: "a", Password: "a"})
	id := newID(1)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	saved := make(chan error, 1)
	go func() { saved <- s.Save(ctx, id, nil, 0) }()
	waitFor(t, "the denial is logged", func() bool { return strings.Contains(log.String(), "weir.r.") })
	cancel()
	_, err := s.Load(ctx, id)
	err = errors.Join(err, <-saved, s.SaveUnlessEnded(ctx, id, nil, 0, nil), s.AddDeadLetter(ctx, lane, id, nil), s.DeleteDeadLetter(ctx, id))
	if secret := id.Nonce.String(); strings.Contains(log.String(), secret) || strings.Contains(err.Error(), secret) {
		t.Errorf("the ID is in the log or in: %v", err)
	}
}
