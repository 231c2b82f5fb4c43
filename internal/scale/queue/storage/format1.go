package storage

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
)

// This file reads format 1. Calls, callbacks and dead letters are binary, and begin with the byte 1. Numbers
// are varints of package binary, and a text is its length and its bytes.

// Flags of a call.
const (
	flagIdempotencyKeyV1 = 1 << iota
	flagResentV1
)

// decodeCallV1 reads the call with a sequence number. It has
//
//	the lengths of head and body
//	head: namespace, name, method, path, host, call ID, callback URL;
//	      the time in seconds and nanoseconds; the nonce; flags; the ID of a resent call;
//	      the number of header names, and each name with the number of its values and the values
//	body
func decodeCallV1(data []byte, seq uint64) (*Message, error) {
	r := readerV1{rest: data[1:]}
	headSize, bodySize := r.number(), r.number()
	head := readerV1{rest: r.bytes(headSize)}
	m := &Message{Header: http.Header{}, Body: r.bytes(bodySize)}
	for _, text := range m.stringFieldsV1() {
		*text = head.text()
	}
	m.Accepted = time.Unix(head.signed(), int64(head.number())).UTC()
	m.Nonce = head.nonce()
	flags := head.number()
	m.Keyed = flags&flagIdempotencyKeyV1 != 0
	if flags&flagResentV1 != 0 {
		m.Resent = head.id()
	}
	for range head.count() {
		name := head.text()
		for range head.count() {
			m.Header[name] = append(m.Header[name], head.text())
		}
	}
	if err := checkDecodedV1(m, &r, &head); err != nil {
		return nil, fmt.Errorf("call in format 1: %w", err)
	}
	if m.CallID == "" { // its client got the ID as X-Call-Id, and expects it in the callback
		m.CallID = ID{m.Nonce, seq}.String()
	}
	delete(m.Header, contract.HeaderCallbackURL) // it may contain a secret, which is not for the function
	delete(m.Header, metadataContentLength)
	return m, nil
}

// stringFieldsV1 returns the texts of a call in their stored order.
func (m *Message) stringFieldsV1() []*string {
	return []*string{&m.Function.Namespace, &m.Function.Name, &m.Method, &m.Path, &m.Host, &m.CallID, &m.Callback}
}

// decodeCallbackV1 returns the request for a stored result. It has
//
//	the ID of the call; call ID, name, namespace, URL, state, reason;
//	status, size of the body, duration, attempts, their maximum, depth; the time in nanoseconds;
//	twice the number of header lines, plus 1 if lines are missing; each line's name and value;
//	the body as a text
func decodeCallbackV1(data []byte) (*Message, error) {
	r := readerV1{rest: data[1:]}
	call, state := &Message{}, &Call{}
	res := CallbackResult{ID: r.id(), Message: call, Call: state, Header: http.Header{}}
	call.CallID, call.Function.Name, call.Function.Namespace, call.Callback = r.text(), r.text(), r.text(), r.text()
	state.State, state.Reason = State(r.text()), r.text()
	res.Status = int(r.number())
	size := r.number()
	res.Took = time.Duration(r.number())
	state.Attempts, state.MaxAttempts = int(r.number()), int(r.number())
	call.Header = http.Header{HeaderCallbackDepth: {strconv.FormatUint(r.number()-1, 10)}}
	res.Ended = time.Unix(0, r.signed()).UTC()
	lines := r.number()
	for n := lines / 2; n > 0 && r.err == nil; n-- {
		name := r.text()
		res.Header[name] = append(res.Header[name], r.text())
	}
	res.Body = r.bytes(r.number())
	if err := checkDecodedV1(call, &r); err != nil {
		return nil, fmt.Errorf("callback in format 1: %w", err)
	}
	m := res.Request()
	if size > uint64(len(m.Body)) { // a callback of that time may lack a part of the response
		m.Header.Add("X-Weir-Cut", "body")
		m.Header.Set("X-Weir-Body-Size", strconv.FormatUint(size, 10))
	}
	if lines%2 == 1 {
		m.Header.Add("X-Weir-Cut", "header")
	}
	return m, nil
}

// checkDecodedV1 returns an error unless the readers have read all their data, and m names a function.
func checkDecodedV1(m *Message, readers ...*readerV1) error {
	for _, r := range readers {
		if r.err != nil {
			return r.err
		}
		if len(r.rest) > 0 {
			return fmt.Errorf("%d bytes too many", len(r.rest))
		}
	}
	_, err := function.ParseRef(m.Function.String(), "")
	return err
}

// splitDeadLetterV1 splits a dead letter, which has its record as a text, and then its message.
func splitDeadLetterV1(data []byte) (rec, message []byte, ok bool) {
	r := readerV1{rest: data[1:]}
	rec = r.bytes(r.number())
	return rec, r.rest, r.err == nil
}

// decodeCallbackStateV1 reads the record of a callback, which is a CallbackStatus in JSON without a version. The
// records of calls are the same in formats 1 and 2.
func decodeCallbackStateV1(data []byte) (*Record, error) {
	var c CallbackStatus
	if err := json.Unmarshal(data, &c); err != nil || c.State == "" {
		return nil, errors.New("record of a call: it has no version")
	}
	return &Record{Call: Call{State: c.State, Code: c.Code, Attempts: c.Attempts, Next: c.Next, Reason: c.Reason}, Became: c.Call}, nil
}

// readerV1 reads the values of format 1. After an error, it returns zero values.
type readerV1 struct {
	rest []byte
	err  error
}

func (r *readerV1) fail() { r.rest, r.err = nil, errors.New("the data is incomplete") }

func (r *readerV1) number() uint64 {
	n, size := binary.Uvarint(r.rest)
	if size <= 0 {
		r.fail()
		return 0
	}
	r.rest = r.rest[size:]
	return n
}

func (r *readerV1) signed() int64 {
	n := r.number()
	return int64(n>>1) ^ -int64(n&1)
}

// count returns a number of values, each of which has at least one byte.
func (r *readerV1) count() uint64 {
	n := r.number()
	if n > uint64(len(r.rest)) {
		r.fail()
		return 0
	}
	return n
}

// bytes returns a part of the data, or nil if n is 0.
func (r *readerV1) bytes(n uint64) (part []byte) {
	if n > uint64(len(r.rest)) {
		r.fail()
	} else if n > 0 {
		part, r.rest = slices.Clip(r.rest[:n]), r.rest[n:]
	}
	return part
}

func (r *readerV1) text() string { return string(r.bytes(r.number())) }

func (r *readerV1) nonce() (n Nonce) {
	copy(n[:], r.bytes(uint64(len(n))))
	return n
}

func (r *readerV1) id() ID { return ID{r.nonce(), r.number()} }
