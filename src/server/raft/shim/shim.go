// Package main is the shim between CurveFS and etcd's Raft library. It exports a small C interface through which a C++
// thread drives any number of Raft groups. The shim only passes inputs to the library and returns its outputs. It does
// no I/O, reads no clock, and starts no goroutine except in CurvefsRaftStartThread.
//
// A call from C++ into Go costs microseconds, so CurvefsRaftRun takes the commands of all groups in one buffer and
// returns the results in another. The caller owns both buffers, and neither side retains a pointer after a call.
//
// The other end is src/server/raft/etcd/etcd_engine.cc. See docs/design/metadata.md.
package main

/*
#include <stdint.h>
typedef void (*curvefs_raft_main)(void*);
static inline void curvefs_raft_call(curvefs_raft_main f, void* arg) { f(arg); }
*/
import "C"

import (
	cryptorand "crypto/rand"
	"encoding/binary"
	"fmt"
	"math/rand"
	"runtime"
	"sync"
	"unsafe"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
)

const (
	opCreate = iota + 1
	opRemove
	opTick
	opStep
	opPropose
	opProposeChange
	opReadIndex
	opCampaign
	opTransfer
	opUnreachable
	opCheckpointStatus
	opApplyChange
	opCheckpointMade
	opCompact
	opAdvance
	opProgress
	opPanic // for tests
)

const (
	flagPanic = 1 << iota
	flagReady
	flagWantsCheckpoint
	flagConf
	flagProgress
)

// group is one Raft group of one replica.
type group struct {
	id       uint64
	node     *raft.RawNode
	store    storage
	ready    *raft.Ready // returned to the caller and not yet advanced
	broken   string      // the panic message; if set, the group ignores all commands
	touched  bool
	proposed []*pb.Entry // batched, because the library sends a message to every peer for each MsgProp
	handles  []uint64    // of the entries in proposed
	dropped  []uint64    // handles of rejected proposals; later proposals of the same Run are rejected too
	conf     *pb.ConfState
	progress bool
	lastRead readRound // the newest round that a heartbeat has carried
}

// readRound identifies a ReadIndex round. The library numbers the rounds of a term, and sends the number as the context
// of its heartbeats.
type readRound struct{ term, number uint64 }

// roundOf returns the round of a heartbeat or of its response, and false if the message has no valid context.
func roundOf(m *pb.Message) (readRound, bool) {
	if len(m.Context) != 8 {
		return readRound{}, false
	}
	return readRound{m.GetTerm(), binary.LittleEndian.Uint64(m.Context)}, true
}

// engine holds the groups of one thread. It is not safe for concurrent use. Engines are independent of each other.
type engine struct {
	groups  map[uint64]*group
	touched []*group
	pending []byte // a result that did not fit into the caller's buffer
}

var (
	engines sync.Map // number -> *engine
	mu      sync.Mutex
	last    uint64
)

//export CurvefsRaftOpen
func CurvefsRaftOpen() C.uint64_t {
	mu.Lock()
	defer mu.Unlock()
	last++
	engines.Store(last, &engine{groups: map[uint64]*group{}})
	return C.uint64_t(last)
}

//export CurvefsRaftClose
func CurvefsRaftClose(number C.uint64_t) { engines.Delete(uint64(number)) }

// CurvefsRaftRun executes the n bytes of commands at in, writes the results to out, and returns their length. If the
// length exceeds capacity, the contents of out are undefined and the caller must call CurvefsRaftFetch.
//
//export CurvefsRaftRun
func CurvefsRaftRun(number C.uint64_t, in *C.char, n C.int64_t, out *C.char, capacity C.int64_t) C.int64_t {
	found, _ := engines.Load(uint64(number))
	e := found.(*engine)
	r := reader{b: unsafe.Slice((*byte)(unsafe.Pointer(in)), int(n))}
	for r.more() {
		e.command(&r)
	}
	w := writer{b: unsafe.Slice((*byte)(unsafe.Pointer(out)), int(capacity))[:0]}
	for _, g := range e.touched {
		g.touched = false
		if e.groups[g.id] == g {
			g.result(&w)
		}
	}
	e.touched = e.touched[:0]
	if len(w.b) > int(capacity) {
		e.pending = w.b // append moved it to Go's memory
	}
	return C.int64_t(len(w.b))
}

// CurvefsRaftFetch copies the results that did not fit. capacity must be their length.
//
//export CurvefsRaftFetch
func CurvefsRaftFetch(number C.uint64_t, out *C.char, capacity C.int64_t) {
	found, _ := engines.Load(uint64(number))
	e := found.(*engine)
	copy(unsafe.Slice((*byte)(unsafe.Pointer(out)), int(capacity)), e.pending)
	e.pending = nil
}

// CurvefsRaftSeed makes the election timeouts of all groups reproducible, for simulations. The library draws them from
// crypto/rand.Reader, which nothing else in this process uses. No other thread may be inside the shim during the call.
//
//export CurvefsRaftSeed
func CurvefsRaftSeed(seed C.int64_t) {
	// The library serializes its reads, so the generator needs no lock.
	cryptorand.Reader = rand.New(rand.NewSource(int64(seed)))
}

// CurvefsRaftStartThread runs f(arg) on a new thread that the Go runtime owns. A call into Go from such a thread is
// cheaper than one from a thread that C++ started.
//
//export CurvefsRaftStartThread
func CurvefsRaftStartThread(f C.curvefs_raft_main, arg unsafe.Pointer) {
	go func() {
		runtime.LockOSThread()
		C.curvefs_raft_call(f, arg)
	}()
}

func (e *engine) command(r *reader) {
	op, id := r.u8(), r.u64()
	length := int(r.u32())
	args := reader{b: r.b[r.at : r.at+length]}
	r.at += length
	if op == opRemove {
		delete(e.groups, id)
		return
	}
	g := e.groups[id]
	if op == opCreate {
		g = &group{id: id}
		e.groups[id] = g
	}
	if g == nil {
		return
	}
	if !g.touched {
		g.touched = true
		e.touched = append(e.touched, g)
	}
	if g.broken != "" {
		return
	}
	// A panic in the library stops this group, not the process.
	defer func() {
		if cause := recover(); cause != nil {
			g.broken = fmt.Sprint(cause)
		}
	}()
	g.command(op, &args)
}

// propose passes the batched proposals to the library.
func (g *group) propose() {
	if len(g.proposed) == 0 {
		return
	}
	entries := g.proposed
	g.proposed = nil // the library retains the slice
	// A later proposal may depend on one that was dropped, and the caller learns of the drop only from this Run's result.
	if len(g.dropped) > 0 || g.node.Step(&pb.Message{Type: new(pb.MsgProp), Entries: entries}) != nil {
		g.dropped = append(g.dropped, g.handles...)
	}
	g.handles = g.handles[:0]
}

func (g *group) command(op uint8, r *reader) {
	if op != opPropose {
		g.propose()
	}
	switch op {
	case opCreate:
		g.create(r)
	case opTick:
		g.node.Tick()
	case opStep:
		m := r.message()
		if m.GetType() == pb.MsgSnap && g.ready != nil {
			panic("a checkpoint was stepped while a Ready is outstanding")
		}
		// The library trusts the context. One that it has not sent would cause a panic, or confirm future reads.
		if m.GetType() == pb.MsgHeartbeatResp {
			if round, ok := roundOf(m); !ok || round.term != g.lastRead.term || round.number > g.lastRead.number {
				m.Context = nil
			}
		}
		_ = g.node.Step(m) // an error means that the message was ignored
	case opPropose:
		handle, size := r.u64(), r.u32()
		g.proposed = append(g.proposed, &pb.Entry{Data: makeData(pb.EntryNormal, handle, size, nil)})
		g.handles = append(g.handles, handle)
	case opProposeChange:
		handle, size := r.u64(), r.u32()
		// A V1 change affects one replica, so the group never enters a joint configuration.
		change := r.change()
		err := g.node.Step(&pb.Message{Type: new(pb.MsgProp), Entries: []*pb.Entry{
			{Type: new(pb.EntryConfChange), Data: makeData(pb.EntryConfChange, handle, size, change)}}})
		if err != nil {
			g.dropped = append(g.dropped, handle)
		}
	case opReadIndex:
		// A follower would forward the request to its leader, using a message type that we do not support. The caller
		// only sends this command to a leader, but an earlier message in the same Run may have deposed it.
		if context := r.bytes(); g.leads() {
			g.node.ReadIndex(context)
		}
	case opCampaign:
		_ = g.node.Campaign()
	case opTransfer:
		if to := r.u64(); g.leads() { // as with opReadIndex
			g.node.TransferLeader(to)
		}
	case opUnreachable:
		g.node.ReportUnreachable(r.u64())
	case opCheckpointStatus:
		peer, status := r.u64(), raft.SnapshotFinish
		if r.u8() == 0 {
			status = raft.SnapshotFailure
		}
		g.node.ReportSnapshot(peer, status)
	case opApplyChange:
		index := r.u64()
		change := r.change()
		if change.GetType() == pb.ConfChangeAddLearnerNode || change.GetType() == pb.ConfChangeAddNode {
			g.store.minSnap = index
		}
		g.conf = g.node.ApplyConfChange(change)
	case opCheckpointMade:
		if meta := r.meta(); meta.GetIndex() > g.store.snap.GetIndex() {
			g.store.snap = meta
		}
	case opCompact:
		g.store.compact(r.u64())
	case opAdvance:
		g.advance()
	case opProgress:
		g.progress = true
	case opPanic:
		panic("requested by a test")
	}
}

func (g *group) leads() bool { return g.node.BasicStatus().RaftState == raft.StateLeader }

func (g *group) create(r *reader) {
	config := raft.Config{
		ID:              r.u64(),
		ElectionTick:    int(r.u32()),
		HeartbeatTick:   int(r.u32()),
		MaxSizePerMsg:   r.u64(),
		MaxInflightMsgs: int(r.u32()),
		Storage:         &g.store,
		Applied:         r.u64(),
		CheckQuorum:     true,
		PreVote:         true,
		// The driver implements its own leader lease. See docs/design/metadata.md.
		ReadOnlyOption: raft.ReadOnlySafe,
		// A proposal was evaluated against this leader's state, so it is not valid on another leader.
		DisableProposalForwarding: true,
		// The driver makes a removed leader transfer its leadership, which is faster than an election.
		StepDownOnRemoval: false,
		Logger:            panicLogger{},
	}
	s := &g.store
	s.hard = &pb.HardState{Term: new(r.u64()), Vote: new(r.u64()), Commit: new(r.u64())}
	s.conf = r.conf()
	s.snap = r.meta()
	s.minSnap = r.u64()
	s.base, s.baseTerm = r.u64(), r.u64()
	n := int(r.u32())
	s.entries = make([]entry, n)
	for i := range s.entries {
		s.entries[i] = entry{term: r.u64(), size: r.u32(), kind: r.u8()}
	}
	node, err := raft.NewRawNode(&config)
	if err != nil {
		panic(err)
	}
	g.node = node
}

// advance reports that the outstanding Ready is durable, sent and applied. Only then does the library count this
// replica's own vote and its own copy of new entries.
func (g *group) advance() {
	if g.ready == nil {
		panic("advance without a Ready")
	}
	rd := *g.ready
	g.ready = nil
	if !raft.IsEmptySnap(rd.Snapshot) {
		g.store.reset(rd.Snapshot.Metadata)
	}
	if len(rd.Entries) > 0 {
		g.store.append(rd.Entries)
	}
	g.node.Advance(rd)
}

// result writes the group's output, including the next Ready if the previous one was advanced.
func (g *group) result(w *writer) {
	start := len(w.b)
	if g.broken == "" {
		g.writeOutput(w)
	}
	if g.broken != "" {
		w.b = w.b[:start]
		w.u64(g.id)
		w.u8(flagPanic)
		w.bytes([]byte(g.broken))
	}
}

func (g *group) writeOutput(w *writer) {
	defer func() {
		if cause := recover(); cause != nil {
			g.broken = fmt.Sprint(cause)
		}
	}()
	g.propose()
	rd := g.takeReady()
	var flags uint8
	if rd != nil {
		flags |= flagReady
	}
	if g.store.wanted {
		flags |= flagWantsCheckpoint
	}
	if g.conf != nil {
		flags |= flagConf
	}
	if g.progress {
		flags |= flagProgress
	}
	w.u64(g.id)
	w.u8(flags)
	status := g.node.BasicStatus()
	w.hard(status.HardState)
	w.u64(status.Lead)
	w.u8(uint8(status.RaftState))
	w.ids(g.dropped)
	if g.conf != nil {
		w.conf(g.conf)
	}
	if g.progress {
		g.writeProgress(w)
	}
	if rd != nil {
		writeReady(w, rd)
	}
	g.dropped, g.conf, g.progress, g.store.wanted = g.dropped[:0], nil, false, false
}

func (g *group) takeReady() *raft.Ready {
	if g.ready == nil && g.node.HasReady() {
		taken := g.node.Ready()
		g.ready = &taken
		for _, m := range taken.Messages {
			if round, ok := roundOf(m); ok && m.GetType() == pb.MsgHeartbeat {
				g.lastRead = round
			}
		}
		return g.ready
	}
	return nil
}

func (g *group) writeProgress(w *writer) {
	at := len(w.b)
	w.u32(0)
	n := uint32(0)
	g.node.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		n++
		w.u64(id)
		w.u64(pr.Match)
		w.bool(pr.RecentActive)
	})
	count := writer{b: w.b[at:at]}
	count.u32(n)
}

func writeReady(w *writer, rd *raft.Ready) {
	w.bool(rd.MustSync)
	w.bool(!raft.IsEmptyHardState(rd.HardState))
	w.hard(rd.HardState)
	w.meta(rd.Snapshot.GetMetadata())
	w.entries(rd.Entries)
	w.entries(rd.CommittedEntries)
	w.u32(uint32(len(rd.Messages)))
	for _, m := range rd.Messages {
		w.message(m)
	}
	w.u32(uint32(len(rd.ReadStates)))
	for _, s := range rd.ReadStates {
		w.bytes(s.RequestCtx)
		w.u64(s.Index)
	}
}

func main() {}
