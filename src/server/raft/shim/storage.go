package main

import (
	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// entry is what the library needs to know about a durable log entry. The payload is in the C++ log store. The struct has
// no pointers, so the garbage collector does not scan the log.
type entry struct {
	term uint64
	size uint32
	kind uint8 // pb.EntryType
}

// entryOverhead approximates an entry's encoded size without its payload, in bytes.
const entryOverhead = 24

// storage implements raft.Storage. It mirrors the durable log and is updated when the C++ side advances a Ready.
type storage struct {
	base     uint64 // the last compacted index; entries[i] has index base+1+i
	baseTerm uint64
	entries  []entry

	hard *pb.HardState // at startup; the library reads it once
	conf *pb.ConfState // as of the applied index at startup

	snap    *pb.SnapshotMetadata // the newest checkpoint of the state machine
	minSnap uint64               // a checkpoint before this index does not list the newest replica
	wanted  bool                 // the library needs a newer checkpoint than snap
}

func (s *storage) InitialState() (*pb.HardState, *pb.ConfState, error) { return s.hard, s.conf, nil }
func (s *storage) FirstIndex() (uint64, error)                         { return s.base + 1, nil }
func (s *storage) LastIndex() (uint64, error)                          { return s.base + uint64(len(s.entries)), nil }

func (s *storage) Term(i uint64) (uint64, error) {
	switch {
	case i < s.base:
		return 0, raft.ErrCompacted
	case i == s.base:
		return s.baseTerm, nil
	case i > s.base+uint64(len(s.entries)):
		return 0, raft.ErrUnavailable
	}
	return s.entries[i-s.base-1].term, nil
}

// Entries applies maxSize to the real payload sizes, which the library does not see.
func (s *storage) Entries(lo, hi, maxSize uint64) ([]*pb.Entry, error) {
	if lo <= s.base {
		return nil, raft.ErrCompacted
	}
	if hi > s.base+uint64(len(s.entries))+1 {
		return nil, raft.ErrUnavailable
	}
	var size uint64
	n := uint64(0)
	for ; lo+n < hi; n++ {
		size += uint64(s.entries[lo+n-s.base-1].size) + entryOverhead
		if n > 0 && size > maxSize {
			break
		}
	}
	out := make([]*pb.Entry, n)
	for i := range out {
		e := s.entries[lo+uint64(i)-s.base-1]
		out[i] = &pb.Entry{Term: new(e.term), Index: new(lo + uint64(i)), Type: new(pb.EntryType(e.kind))}
	}
	return out, nil
}

// Snapshot returns only the metadata; the C++ side streams the state. A replica rejects a checkpoint that was taken before
// it joined the group, so in that case Snapshot requests a newer one.
func (s *storage) Snapshot() (*pb.Snapshot, error) {
	if s.snap.GetIndex() == 0 || s.snap.GetIndex() < s.minSnap || s.snap.GetIndex() < s.base {
		s.wanted = true
		return nil, raft.ErrSnapshotTemporarilyUnavailable
	}
	return &pb.Snapshot{Metadata: s.snap}, nil
}

// append adds durable entries. It first truncates the log at their first index.
func (s *storage) append(ents []*pb.Entry) {
	for i := range ents {
		at := ents[i].GetIndex() - s.base - 1
		if i == 0 {
			s.entries = s.entries[:at]
		}
		_, size := payloadOf(ents[i])
		s.entries = append(s.entries, entry{ents[i].GetTerm(), size, uint8(ents[i].GetType())})
	}
}

// reset replaces the log with an installed checkpoint.
func (s *storage) reset(meta *pb.SnapshotMetadata) {
	s.base, s.baseTerm, s.entries, s.snap = meta.GetIndex(), meta.GetTerm(), nil, meta
}

// compact discards the entries up to and including index, which must not exceed the newest checkpoint's index.
func (s *storage) compact(index uint64) {
	if index <= s.base || index > s.base+uint64(len(s.entries)) {
		return
	}
	n := index - s.base
	s.baseTerm = s.entries[n-1].term
	s.entries = append([]entry(nil), s.entries[n:]...)
	s.base = index
}
