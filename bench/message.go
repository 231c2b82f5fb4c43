package main

import (
	"bytes"
	"errors"
	"fmt"
	"strconv"
)

// request returns the bytes of a request.
func request(method, path, body string) []byte {
	head := method + " " + path + " HTTP/1.1\r\nHost: bench\r\nUser-Agent: bench\r\nAccept: */*\r\n"
	if body != "" {
		head += fmt.Sprintf("Content-Type: text/plain\r\nContent-Length: %d\r\n", len(body))
	}
	return []byte(head + "\r\n" + body)
}

// maxResponse is the largest response, with its header.
const maxResponse = 64 << 10

// response contains the parts of an HTTP/1.1 response that bench needs.
type response struct {
	status int
	length int // of header and body
	close  bool
}

var (
	errIncomplete = errors.New("incomplete response")
	errInvalid    = errors.New("not an HTTP/1.1 response")
	headEnd       = []byte("\r\n\r\n")
	lineEnd       = []byte("\r\n")
)

// parseResponse parses the response at the start of b. It returns errIncomplete if more
// bytes are needed, and errInvalid if the response is invalid. The body must have a
// Content-Length or chunks, because connections are reused.
func parseResponse(b []byte) (response, error) {
	if len(b) < len("HTTP/1.1 200") {
		return response{}, errIncomplete
	}
	status, err := strconv.Atoi(string(b[9:12]))
	if err != nil || status < 100 || !bytes.HasPrefix(b, []byte("HTTP/1.")) {
		return response{}, errInvalid
	}
	end := bytes.Index(b, headEnd)
	if end < 0 {
		return response{}, errIncomplete
	}
	r := response{status: status, length: end + len(headEnd)}
	chunked, body := false, 0
	for rest := b[:end+len(lineEnd)]; ; {
		_, after, _ := bytes.Cut(rest, lineEnd)
		if len(after) == 0 {
			break
		}
		rest = after
		name, value, _ := bytes.Cut(rest[:bytes.Index(rest, lineEnd)], []byte(":"))
		value = bytes.TrimSpace(value)
		switch {
		case len(name) == 14 && bytes.EqualFold(name, []byte("Content-Length")):
			body, err = strconv.Atoi(string(value))
			if err != nil || body < 0 || body > maxResponse {
				return response{}, errInvalid
			}
		case len(name) == 17 && bytes.EqualFold(name, []byte("Transfer-Encoding")):
			chunked = true
		case len(name) == 10 && bytes.EqualFold(name, []byte("Connection")):
			r.close = bytes.EqualFold(value, []byte("close"))
		}
	}
	if chunked {
		n, err := chunksLength(b[r.length:])
		r.length += n
		return r, err
	}
	r.length += body
	if len(b) < r.length {
		return response{}, errIncomplete
	}
	return r, nil
}

// chunksLength returns the length of the chunked body at the start of b. Trailers
// are not supported.
func chunksLength(b []byte) (int, error) {
	for at := 0; ; {
		end := bytes.Index(b[at:], lineEnd)
		if end < 0 {
			return 0, errIncomplete
		}
		size, err := strconv.ParseUint(string(b[at:at+end]), 16, 32)
		if err != nil || size > maxResponse {
			return 0, errInvalid
		}
		at += end + len(lineEnd) + int(size) + len(lineEnd)
		if at > len(b) {
			return 0, errIncomplete
		}
		if !bytes.Equal(b[at-2:at], lineEnd) {
			return 0, errInvalid
		}
		if size == 0 {
			return at, nil
		}
	}
}

var rejectHeader = []byte("\r\nX-Watchdog-Reject: ")

// rejectReason returns the X-Watchdog-Reject header of a response, or "".
func rejectReason(response []byte) string {
	head, _, _ := bytes.Cut(response, headEnd)
	_, rest, _ := bytes.Cut(head, rejectHeader)
	reason, _, _ := bytes.Cut(rest, lineEnd)
	return string(reason)
}
