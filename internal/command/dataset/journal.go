package dataset

import (
	"bufio"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"strconv"
	"strings"
)

// A journal is a text file that only grows. Its first line is a journalHeader in JSON. Each other line is one of
//
//	a LINE CHECKSUM ID    weir has accepted this line of the input as that call
//	r NUMBER              the results up to this number of weir's feed have been written
//
// It contains the IDs of calls, so only its owner may read it.
type journal struct {
	file *os.File
	journalHeader
	// position is the last NUMBER. hasPosition is false without one.
	position    uint64
	hasPosition bool
}

const (
	journalVersion = 1
	journalSuffix  = ".journal"
)

type journalHeader struct {
	Version int `json:"version"`
	// Run begins the X-Call-Id of each call, and Secret its Idempotency-Key.
	Run    string `json:"run"`
	Secret string `json:"secret"`
	// Request has the function and the path. Headers may change, because a token in them can expire.
	Request string `json:"request"`
}

// reset empties the journal for a new run.
func (j *journal) reset(request string) error {
	j.journalHeader = journalHeader{journalVersion, strings.ToLower(rand.Text()[:16]), rand.Text(), request}
	if err := j.file.Truncate(0); err != nil {
		return err
	}
	return json.NewEncoder(j.file).Encode(j.journalHeader)
}

// load reads the journal of an earlier run into l.
func (j *journal) load(request string, l *lineTracker) error {
	if err := truncatePartialLine(j.file); err != nil {
		return err
	}
	err := j.scan(func(c acceptedCall) bool {
		l.at(c.line).checksum = c.checksum
		return true
	}, func(position uint64) { j.position, j.hasPosition = position, true })
	if err != nil {
		return err
	}
	switch err := json.NewDecoder(io.NewSectionReader(j.file, 0, math.MaxInt64)).Decode(&j.journalHeader); {
	case err != nil || j.Version == 0:
		return fmt.Errorf("%s is not a journal of weir calls submit: use another file for --results", j.file.Name())
	case j.Version > journalVersion:
		return fmt.Errorf("a newer version of weir has written %s: use that version", j.file.Name())
	case j.Request != request:
		return fmt.Errorf("the results were begun for %s, not for %s: repeat the first command, or use another file for --results", j.Request, request)
	}
	return nil
}

// acceptedCall is a line of the input that has become a call.
type acceptedCall struct {
	line     int
	checksum uint32
	id       string
}

func (j *journal) addAccepted(c acceptedCall) error {
	_, err := fmt.Fprintf(j.file, "a %d %x %s\n", c.line, c.checksum, c.id)
	return err
}

func (j *journal) addResultPosition(position uint64) error {
	j.position, j.hasPosition = position, true
	_, err := fmt.Fprintf(j.file, "r %d\n", position)
	return err
}

// scan reads the journal from its beginning, until onAccepted returns false. Others may add to it meanwhile.
func (j *journal) scan(onAccepted func(acceptedCall) bool, onPosition func(resultPosition uint64)) error {
	return eachLine(j.file, func(text []byte) bool {
		switch f := strings.Fields(string(text)); {
		case len(f) == 4 && f[0] == "a":
			line, err1 := strconv.ParseUint(f[1], 10, 31)
			checksum, err2 := strconv.ParseUint(f[2], 16, 32)
			return errors.Join(err1, err2) != nil || onAccepted(acceptedCall{int(line), uint32(checksum), f[3]})
		case len(f) == 2 && f[0] == "r":
			if position, err := strconv.ParseUint(f[1], 10, 64); err == nil {
				onPosition(position)
			}
		}
		return true
	})
}

// eachLine passes the complete lines of f to do, until that returns false.
func eachLine(f *os.File, do func(text []byte) bool) error {
	from := bufio.NewReaderSize(io.NewSectionReader(f, 0, math.MaxInt64), 64<<10)
	for {
		text, err := from.ReadBytes('\n')
		if err == io.EOF || err == nil && !do(text) {
			return nil
		} else if err != nil {
			return err
		}
	}
}

// truncatePartialLine removes what a killed run has written of its last line.
func truncatePartialLine(f *os.File) error {
	var size int64
	if err := eachLine(f, func(text []byte) bool { size += int64(len(text)); return true }); err != nil {
		return err
	}
	return f.Truncate(size)
}
