package dataset

import (
	"bufio"
	"bytes"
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
//	f FORMAT              the records that follow were read in this format
//	c JSON                the names of --columns, which count only if f follows
//	l JSON                the tableLayout, likewise; the last one counts
//	d JSON                the Dialect, likewise
//	i LINE JSON           the InputCopy of the line's next call
//	x LINE                the line's call and result no longer count, so that it can run again
//
// Version 1 had only a and r, and always read lines. Version 2 had no c, and took no quote between tabs for text.
// Version 3 had no l. Version 4 had no d, and read text as decodeVersion4 and version4Converter do.
// A journal contains the IDs of calls, so only its owner may read it.
type journal struct {
	file *os.File
	journalHeader
	// position is the last NUMBER. hasPosition is false without one.
	position    uint64
	hasPosition bool
	// format is empty until the first record is sent.
	format  Format
	columns []string
	layout  *tableLayout
	dialect Dialect
	// queued has the checksums of the accepted records within a table's sample, by their numbers.
	queued map[int]uint32
	// inputs has where the InputCopy of each line without a successful result is. hasInputs is true if there ever was one.
	inputs    map[int]fileSection
	hasInputs bool
	hasCalls  bool
}

type fileSection struct{ offset, length int64 }

const (
	journalVersion          = 5
	firstVersionWithDialect = 5
	// JournalSuffix makes the name of the journal from that of the results.
	JournalSuffix = ".journal"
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
	j.position, j.hasPosition, j.columns, j.layout = 0, false, nil, nil
	j.dialect = Dialect{}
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
	switch err := json.NewDecoder(io.NewSectionReader(j.file, 0, math.MaxInt64)).Decode(&j.journalHeader); {
	case err != nil || j.Version == 0:
		return fmt.Errorf("%s is not a journal of weir calls submit: use another file for --results", j.file.Name())
	case j.Version > journalVersion:
		return fmt.Errorf("a newer version of weir has written %s: use that version", j.file.Name())
	case j.Request != request:
		return fmt.Errorf("the results were begun for %s, not for %s: repeat the first command, or use another file for --results", j.Request, request)
	case j.Version == 1:
		j.format = formatRawLines
	}
	j.queued = map[int]uint32{}
	return eachLine(j.file, 0, func(text []byte, offset int64) bool {
		kind, rest, _ := strings.Cut(strings.TrimSpace(string(text)), " ")
		first, _, _ := strings.Cut(rest, " ")
		number, err := strconv.ParseUint(first, 10, 64)
		switch c, isAccepted := parseAccepted(text); {
		case isAccepted:
			l.recordAccepted(c)
			j.hasCalls = true
			if c.line <= sampleLines {
				j.queued[c.line] = c.checksum
			}
		case kind == "l":
			_ = json.Unmarshal([]byte(rest), &j.layout) // another layout would change the checksums
		case kind == "c":
			_ = json.Unmarshal([]byte(rest), &j.columns) // other columns would change the checksums
		case kind == "d":
			j.dialect = Dialect{}
			_ = json.Unmarshal([]byte(rest), &j.dialect) // another dialect would change the checksums
		case kind == "f":
			j.format = Format(rest)
		case err != nil:
		case kind == "r":
			j.position, j.hasPosition = number, true
		case number > math.MaxInt32:
		case kind == "x":
			l.beginRound(int(number))
		case kind == "i":
			j.inputs[int(number)], j.hasInputs = fileSection{offset, int64(len(text))}, true
		}
		return true
	})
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

// addFormat writes how the input is read, unless the journal already says that.
func (j *journal) addFormat(format Format, o *inputOptions) error {
	if j.format != "" && j.layout == o.layout && j.dialect == o.Dialect {
		return nil
	}
	if j.dialect != o.Dialect {
		text, _ := json.Marshal(o.Dialect) // strings and a number
		if _, err := fmt.Fprintf(j.file, "d %s\n", text); err != nil {
			return err
		}
	}
	j.format, j.columns, j.layout, j.dialect = format, o.columns, o.layout, o.Dialect
	if j.layout != nil {
		text, _ := json.Marshal(j.layout) // numbers and booleans
		if _, err := fmt.Fprintf(j.file, "l %s\n", text); err != nil {
			return err
		}
	}
	if j.columns != nil {
		text, _ := json.Marshal(j.columns) // strings
		if _, err := fmt.Fprintf(j.file, "c %s\n", text); err != nil {
			return err
		}
	}
	_, err := fmt.Fprintf(j.file, "f %s\n", format)
	return err
}

func (j *journal) addRound(line int) error {
	_, err := fmt.Fprintf(j.file, "x %d\n", line)
	return err
}

func (j *journal) addInput(line int, c InputCopy) error {
	offset, err := j.file.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	text, _ := json.Marshal(c) // Input is valid
	n, err := fmt.Fprintf(j.file, "i %d %s\n", line, text)
	j.inputs[line] = fileSection{offset, int64(n)}
	return err
}

// input returns the copy of a line, which is empty if there is none.
func (j *journal) input(line int) (c InputCopy, err error) {
	at, ok := j.inputs[line]
	if !ok {
		return c, nil
	}
	text := make([]byte, at.length)
	if _, err := j.file.ReadAt(text, at.offset); err != nil {
		return c, err
	}
	err = json.Unmarshal(bytes.TrimLeft(text, "i 0123456789"), &c)
	return c, err
}

func parseAccepted(text []byte) (c acceptedCall, ok bool) {
	if !bytes.HasPrefix(text, []byte("a ")) {
		return c, false
	}
	f := strings.Fields(string(text))
	if len(f) != 4 {
		return c, false
	}
	line, err1 := strconv.ParseUint(f[1], 10, 31)
	checksum, err2 := strconv.ParseUint(f[2], 16, 32)
	return acceptedCall{int(line), uint32(checksum), f[3]}, errors.Join(err1, err2) == nil
}

// eachLine passes the complete lines of f from an offset on to do, until that returns false. Others may add to f meanwhile.
func eachLine(f *os.File, offset int64, do func(text []byte, offset int64) bool) error {
	from := bufio.NewReaderSize(io.NewSectionReader(f, offset, math.MaxInt64), readBufferSize)
	for {
		text, err := from.ReadBytes('\n')
		if err == io.EOF || err == nil && !do(text, offset) {
			return nil
		} else if err != nil {
			return err
		}
		offset += int64(len(text))
	}
}

// truncatePartialLine removes what a killed run has written of its last line.
func truncatePartialLine(f *os.File) error {
	var size int64
	if err := eachLine(f, 0, func(text []byte, _ int64) bool { size += int64(len(text)); return true }); err != nil {
		return err
	}
	return f.Truncate(size)
}
