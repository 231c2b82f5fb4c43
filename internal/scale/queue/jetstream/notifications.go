package jetstream

import (
	"github.com/nats-io/nats.go"

	"github.com/weir-run/weir/internal/scale/queue/jetstream/natserr"
)

// maxNotifications is the size of the channel. If it is full, notifications are dropped.
const maxNotifications = 1024

// Notify implements storage.Store.
func (s *session) Notify(news []byte) error {
	return natserr.Wrap("send notification", s.conn.Publish(s.cfg.Name+".news", news))
}

// Notifications implements storage.Store.
func (s *session) Notifications() <-chan []byte { return s.notifications }

func (s *session) subscribe() error {
	if _, err := s.conn.Subscribe(s.cfg.Name+".news", s.receiveNotification); err != nil {
		return err
	}
	return s.conn.FlushTimeout(serverRequestTimeout)
}

func (s *session) receiveNotification(msg *nats.Msg) {
	select {
	case s.notifications <- msg.Data:
	default:
	}
}
