package main

import (
	"slices"

	"github.com/anishathalye/porcupine"
	"golang.org/x/sys/unix"
)

type lockState struct {
	held [workers]*Call // The call with which each worker has acquired its lock.
	// A flock or an OFD lock has been closed. The kernel releases it later, so an attempt may fail without a holder.
	closed bool
}

var lockModel = porcupine.Model{
	Init: func() any { return lockState{} },
	Step: func(state, input, _ any) (bool, any) {
		s, c := state.(lockState), input.(*Call)
		if c.Op != "lock" {
			s.closed = s.closed || (c.Op == "close" && s.held[c.Worker].Lock != "fcntl")
			s.held[c.Worker] = nil
			return true, s
		}
		blocked := slices.ContainsFunc(s.held[:], func(held *Call) bool { return held != nil && conflict(held, c) })
		if c.Errno != 0 {
			return blocked || s.closed, s
		}
		s.held[c.Worker] = c
		return !blocked, s
	},
}

func conflict(a, b *Call) bool {
	if (a.Shared && b.Shared) || (a.Lock == "flock") != (b.Lock == "flock") {
		return false
	}
	return a.Lock == "flock" || (a.Offset < b.end() && b.Offset < a.end())
}

func isRefusedLock(c *Call) bool { return c.Op == "lock" && !c.Wait && c.Errno == unix.EAGAIN }

// checkLocks checks exclusion. checkData checks what the next holder reads, and all other errors.
func (k *checker) checkLocks(h History) *Violation {
	var history steps
	locked := map[int]bool{} // By descriptor.
	for _, c := range h {
		acquires, releases := c.Op == "lock" && c.Errno == 0, c.is("unlock", "close") && locked[c.Descriptor]
		if acquires || releases {
			locked[c.Descriptor] = acquires
		}
		if acquires || releases || isRefusedLock(c) {
			history.add(c, c.Start, c.End, c)
		}
	}
	if len(history) > 0 {
		if culprit := k.search(lockModel, history); culprit != nil {
			return explain(lockModel, history, culprit, "no order of the lock operations explains the marked result")
		}
	}
	return nil
}
