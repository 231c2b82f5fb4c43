package storage

import (
	"encoding/json"
	"fmt"
	"time"
)

// RecordVersion is the version of records and dead letters.
const RecordVersion = 1

// Record is what is stored about a call that was delivered to a handler.
type Record struct {
	Version int `json:"v"`
	Call
	// Fingerprint is that of the Message. Versions that do not know it may drop it.
	Fingerprint string `json:"fingerprint,omitempty"`
	// Refusals counts consecutive deliveries that no handler has started.
	Refusals int `json:"refusals,omitempty"`
	// Crashes counts the attempts in which the handler has crashed, and Hangs those that have kept their slot after a
	// timeout. Versions that do not know them may drop them.
	Crashes int `json:"crashes,omitempty"`
	Hangs   int `json:"hangs,omitempty"`
	// The last hang may hold a slot of the pod HeldIn until HeldUntil. Versions that do not know them may drop them.
	HeldIn    string    `json:"heldIn,omitempty"`
	HeldUntil time.Time `json:"heldUntil,omitzero"`
	// Spared counts the responses that have not used up the last attempt. Versions that do not know it may drop it.
	Spared int `json:"spared,omitempty"`
	// OutageSince is the beginning of the outage in which the last attempt has failed. It only saves attempts after a
	// restart, so versions that do not know it may drop it.
	OutageSince time.Time `json:"outageSince,omitzero"`
	// Undecodable is set for a dead letter whose message could not be read when it was stored.
	Undecodable bool `json:"undecodable,omitempty"`
	// LastResponse is the start of the last failed attempt's response, for a call of a dataset. Versions that do not know it may drop it.
	LastResponse string `json:"lastResponse,omitempty"`
	// LastStderr is for Call.Stderr. Versions that do not know it may drop it.
	LastStderr string `json:"lastStderr,omitempty"`
	// Parked is how the call has ended, while there is no space for its dead letter. Versions that do not know it run the call again.
	Parked *Call `json:"parked,omitempty"`
	// Became is the ID of the call that a callback to one of weir's own functions has become.
	Became string `json:"became,omitempty"`
	// DeadLetter is the ID of the dead letter that a callback has become.
	DeadLetter string `json:"deadLetter,omitempty"`
}

// Encode returns the record as a Store keeps it.
func (r *Record) Encode() []byte {
	kept := *r
	kept.Version = RecordVersion
	if r.Result != nil && r.Result.Cut {
		result := *r.Result
		result.Cut, kept.Result = false, &result
	}
	data, err := json.Marshal(&kept)
	if err != nil {
		// Only times after the year 9999 cannot be encoded, and they do not occur.
		panic(err)
	}
	return data
}

// DecodeRecord parses a record in any format up to FormatVersion.
func DecodeRecord(data []byte) (*Record, error) {
	r := &Record{}
	err := json.Unmarshal(data, r)
	if err != nil { // the other fields of a newer record may have any type
		_ = json.Unmarshal(data, &struct {
			Version *int `json:"v"`
		}{&r.Version})
	}
	switch {
	case r.Version > RecordVersion:
		return nil, newerFormatError("record of a call", r.Version)
	case err != nil:
		return nil, fmt.Errorf("record of a call: %w", err)
	case r.Version == 0:
		return decodeCallbackStateV1(data)
	case r.Result != nil:
		r.Result.Cut = r.Result.Size > int64(len(r.Result.Body))
	}
	return r, nil
}

// FunctionOfEnded returns the function in the record of a call that has ended. It decodes no more than that.
func FunctionOfEnded(record []byte) (function string, ok bool) {
	var head struct {
		Function string `json:"function"`
		State    State  `json:"state"`
	}
	err := json.Unmarshal(record, &head)
	return head.Function, err == nil && head.State.Ended()
}

// NewRecord returns the record of a queued call.
func NewRecord(id ID, m *Message) *Record {
	r := &Record{Call: Call{ID: id.String(), CallID: m.CallID, Function: m.Function.String(), State: StateQueued, Accepted: m.Accepted}}
	r.Fingerprint = m.Fingerprint
	if r.CallID == "" {
		r.CallID = id.CallID()
	}
	if m.Resent != (ID{}) {
		r.Resent = m.Resent.String()
	}
	return r
}

// WaitingState returns the state of a call that has not ended and is not running.
func (r *Record) WaitingState() State {
	if r.Attempts > 0 {
		return StateRetrying
	}
	return StateQueued
}

// ForOwner returns the call as the routes with a password show it.
func (r *Record) ForOwner() Call {
	call := r.Call
	call.Stderr = r.LastStderr
	return call
}
