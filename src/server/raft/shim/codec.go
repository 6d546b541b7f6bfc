package main

import (
	"encoding/binary"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// The encoding between C++ and Go uses fixed-width little-endian integers and length-prefixed byte strings. The other
// side is src/server/raft/etcd/etcd_engine.cc. Both sides are always built together, so the encoding has no version. Truncated
// input causes a panic, which stops the group.

type reader struct {
	b  []byte
	at int
}

func (r *reader) more() bool { return r.at < len(r.b) }
func (r *reader) u8() uint8 {
	r.at++
	return r.b[r.at-1]
}
func (r *reader) u32() uint32 {
	r.at += 4
	return binary.LittleEndian.Uint32(r.b[r.at-4:])
}
func (r *reader) u64() uint64 {
	r.at += 8
	return binary.LittleEndian.Uint64(r.b[r.at-8:])
}

// bytes returns a copy, because the input is the caller's buffer and the library retains its arguments.
func (r *reader) bytes() []byte {
	n := int(r.u32())
	if n == 0 {
		return nil
	}
	r.at += n
	return append([]byte(nil), r.b[r.at-n:r.at]...)
}
func (r *reader) ids() []uint64 {
	n := int(r.u32())
	out := make([]uint64, 0, n)
	for range n {
		out = append(out, r.u64())
	}
	return out
}
func (r *reader) conf() *pb.ConfState { return &pb.ConfState{Voters: r.ids(), Learners: r.ids()} }
func (r *reader) meta() *pb.SnapshotMetadata {
	return &pb.SnapshotMetadata{Index: new(r.u64()), Term: new(r.u64()), ConfState: r.conf()}
}
func (r *reader) change() *pb.ConfChange {
	return &pb.ConfChange{Type: new(pb.ConfChangeType(r.u8())), NodeId: new(r.u64())}
}

type writer struct{ b []byte }

func (w *writer) u8(v uint8) { w.b = append(w.b, v) }
func (w *writer) u32(v uint32) {
	w.b = append(w.b, byte(v), byte(v>>8), byte(v>>16), byte(v>>24))
}
func (w *writer) u64(v uint64) {
	w.u32(uint32(v))
	w.u32(uint32(v >> 32))
}
func (w *writer) bool(v bool) {
	if v {
		w.u8(1)
	} else {
		w.u8(0)
	}
}
func (w *writer) bytes(b []byte) {
	w.u32(uint32(len(b)))
	w.b = append(w.b, b...)
}
func (w *writer) ids(ids []uint64) {
	w.u32(uint32(len(ids)))
	for _, id := range ids {
		w.u64(id)
	}
}
func (w *writer) conf(c *pb.ConfState) {
	w.ids(c.GetVoters())
	w.ids(c.GetLearners())
}
func (w *writer) meta(m *pb.SnapshotMetadata) {
	w.u64(m.GetIndex())
	w.u64(m.GetTerm())
	w.conf(m.GetConfState())
}
func (w *writer) hard(h *pb.HardState) {
	w.u64(h.GetTerm())
	w.u64(h.GetVote())
	w.u64(h.GetCommit())
}

// makeData returns the Data field of an entry that is not durable yet. Instead of the payload, it holds the payload's
// size and the handle under which the C++ side stores it. The library parses a proposed membership change, so that must
// be a real ConfChange: its ID holds the handle and its Context the size. change may be nil.
func makeData(kind pb.EntryType, handle uint64, size uint32, change *pb.ConfChange) []byte {
	if kind == pb.EntryNormal {
		if handle == 0 {
			return nil
		}
		data := make([]byte, 12)
		binary.LittleEndian.PutUint64(data, handle)
		binary.LittleEndian.PutUint32(data[8:], size)
		return data
	}
	data, err := proto.Marshal(&pb.ConfChange{Type: new(change.GetType()), NodeId: new(change.GetNodeId()), Id: &handle,
		Context: binary.LittleEndian.AppendUint32(nil, size)})
	if err != nil {
		panic(err)
	}
	return data
}

// payloadOf is the inverse of makeData. It returns zeros for an empty entry and for one that was read from storage.
func payloadOf(e *pb.Entry) (handle uint64, size uint32) {
	if len(e.Data) == 0 {
		return 0, 0
	}
	if e.GetType() == pb.EntryNormal {
		return binary.LittleEndian.Uint64(e.Data), binary.LittleEndian.Uint32(e.Data[8:])
	}
	var change pb.ConfChange
	if err := proto.Unmarshal(e.Data, &change); err != nil {
		panic(err)
	}
	return change.GetId(), binary.LittleEndian.Uint32(change.Context)
}

// entries writes consecutive entries: their count, the first index, and then each entry.
func (w *writer) entries(ents []*pb.Entry) {
	w.u32(uint32(len(ents)))
	if len(ents) == 0 {
		return
	}
	w.u64(ents[0].GetIndex())
	for i := range ents {
		handle, size := payloadOf(ents[i])
		w.u64(ents[i].GetTerm())
		w.u8(uint8(ents[i].GetType()))
		w.u64(handle)
		w.u32(size)
	}
}
func (r *reader) entries() []*pb.Entry {
	n := int(r.u32())
	if n == 0 {
		return nil
	}
	first := r.u64()
	out := make([]*pb.Entry, n)
	for i := range out {
		term, kind := r.u64(), pb.EntryType(r.u8())
		handle, size := r.u64(), r.u32()
		out[i] = &pb.Entry{Term: &term, Index: new(first + uint64(i)), Type: &kind, Data: makeData(kind, handle, size, nil)}
	}
	return out
}

// isSent reports whether replicas exchange messages of this type (raft::IsMessageType in C++). The remaining types
// forward requests from a follower to the leader, which the shim never lets happen.
func isSent(t pb.MessageType) bool {
	switch t {
	case pb.MsgApp, pb.MsgAppResp, pb.MsgVote, pb.MsgVoteResp, pb.MsgSnap, pb.MsgHeartbeat, pb.MsgHeartbeatResp,
		pb.MsgTimeoutNow, pb.MsgPreVote, pb.MsgPreVoteResp:
		return true
	}
	return false
}

func (w *writer) message(m *pb.Message) {
	if !isSent(m.GetType()) {
		panic("unsupported outgoing message type " + m.GetType().String())
	}
	w.u8(uint8(m.GetType()))
	w.u64(m.GetTo())
	w.u64(m.GetFrom())
	w.u64(m.GetTerm())
	w.u64(m.GetLogTerm())
	w.u64(m.GetIndex())
	w.u64(m.GetCommit())
	w.bool(m.GetReject())
	w.u64(m.GetRejectHint())
	w.bytes(m.GetContext())
	w.meta(m.GetSnapshot().GetMetadata())
	w.entries(m.GetEntries())
}
func (r *reader) message() *pb.Message {
	m := &pb.Message{Type: new(pb.MessageType(r.u8())), To: new(r.u64()), From: new(r.u64()), Term: new(r.u64()),
		LogTerm: new(r.u64()), Index: new(r.u64()), Commit: new(r.u64()), Reject: new(r.u8() != 0),
		RejectHint: new(r.u64()), Context: r.bytes()}
	if meta := r.meta(); m.GetType() == pb.MsgSnap {
		m.Snapshot = &pb.Snapshot{Metadata: meta}
	}
	m.Entries = r.entries()
	return m
}
