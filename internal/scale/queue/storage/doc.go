// Package storage defines what the queue of asynchronous calls keeps: the Store that holds the data, and the formats in
// which the data is written. Package queue decides what happens to a call. Package jetstream implements a Store with
// NATS, and package queuetest has one in memory and the tests that every Store must pass.
//
// A Store holds three kinds of data, and treats them as bytes:
//
//   - An Item is a call or a callback that waits in a Lane, which is one queue within the Store. It is an encoded Message,
//     and never changes. A Delivery leases it to one instance of weir.
//   - A Record has the state of a call, and finally its result. It is stored apart from the item, under the call's ID.
//   - A dead letter is the record and the message of a failed call, which are kept so that it can be sent again.
//
// Stored data outlives the weir that wrote it, and several versions share a Store during an update. The decoders therefore
// read every released format, and report a later one as ErrNewerFormat. FormatVersion says what a new format needs.
package storage
