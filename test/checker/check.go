package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

// A search ends undecided after this many steps, which bounds its memory on a machine of any speed.
const maxSteps = 1_000_000

// It also ends undecided after this time, because the cost of one step grows with the number of concurrent writes.
var searchTimeout = 10 * time.Second

// A Violation is a call whose result the semantics do not permit.
type Violation struct {
	reason  string
	culprit *Call
	related History // The calls that can explain the result, including the culprit.
	value   byte    // If not 0, the wrong value that the culprit has read.
	// The culprit has found zeros or an early end just after another mount's truncation. FUSE cannot exclude that.
	resizeRace bool
}

// String prints the culprit, the related calls that overlap it, and the last few before it.
func (v *Violation) String() string {
	calls := v.related.filter(func(c *Call) bool { return c.Start <= v.culprit.End })
	over := calls.filter(func(c *Call) bool { return max(c.End, c.synced) < v.culprit.Start })
	old := over[:max(len(over)-6, 0)]
	calls = calls.filter(func(c *Call) bool { return !slices.Contains(old, c) || (v.value != 0 && c.Value == v.value) })
	return fmt.Sprintf("%s\nTime 0 is %.6f s on the monotonic clock.\n   start ms   end ms  process\n%s", v.reason,
		float64(v.culprit.Start)/1e9, calls.format(v.culprit.Start, v.culprit))
}

// A checker checks the histories of rounds, and counts what it tolerates.
type checker struct {
	counts map[string]int
}

// check returns the first violation that it finds, or nil.
func (k *checker) check(h History) *Violation {
	k.counts["calls"] += len(h)
	if h.any(func(c *Call) bool { return c.Path != "" }) {
		k.counts["calls on names"] += len(h)
		return k.checkNames(h)
	}
	k.counts["reads"] += len(h.filter((*Call).reads))
	if v := k.checkLocks(h); v != nil {
		return v
	}
	return k.checkData(h)
}

// tolerates reports whether the violation is the race that the semantics permit in rare cases, and counts it if so.
// The first one and one in 25 rounds are rare; version 0.1.0 exceeds that at once. The mounts must log the risk.
func (k *checker) tolerates(v *Violation, workload string) bool {
	if !v.resizeRace || workload == "locks" || k.counts["resize races"] > k.counts["rounds"]/25 {
		return false
	}
	k.counts["resize races"]++
	return true
}

// checkRates returns an error if an outcome that is permitted only as an exception was frequent.
func (k *checker) checkRates() error {
	for _, rate := range []struct {
		outcome, of string
		percent     int
	}{{"ESTALE", "calls on names", 1}, {"EINTR", "reads", 3}, {"failed merges", "rounds", 1},
		{"undecided searches", "searches", 1}} {
		if n, total := k.counts[rate.outcome], k.counts[rate.of]; n > 5+total*rate.percent/100 {
			return fmt.Errorf("%d %s in %d %s is more than %d %%", n, rate.outcome, total, rate.of, rate.percent)
		}
	}
	return nil
}

// steps is a history for Porcupine. A call consists of any number of steps, and each step is atomic.
type steps []porcupine.Operation

func (s *steps) add(c *Call, start, end int64, input any) {
	*s = append(*s, porcupine.Operation{Input: input, Call: start, Return: end, Metadata: c})
}

// visibleSince returns the earliest time whose state the call may observe.
//
// That is its start, unless it overlaps one of `changes` on its own mount. The kernel updates its caches when the
// mount has replied, so a change can reach other mounts first. The semantics only require it to be visible on its
// own mount when it returns.
func visibleSince(c *Call, changes History) int64 {
	for _, change := range changes {
		if change.mount() == c.mount() && change.overlaps(c.Start, c.Start) {
			return change.Start
		}
	}
	return c.Start
}

// search returns nil if some order of the steps satisfies the model. Otherwise, it returns the call to blame.
func (k *checker) search(model porcupine.Model, history steps) *Call {
	k.counts["searches"]++
	culprit, decided := findCulprit(model, history)
	if !decided {
		k.counts["undecided searches"]++
	}
	return culprit
}

// explain describes the failure of a search.
func explain(model porcupine.Model, history steps, culprit *Call, reason string) *Violation {
	v := &Violation{reason: reason, culprit: culprit}
	for _, step := range history {
		if c := step.Metadata.(*Call); !slices.Contains(v.related, c) {
			v.related = append(v.related, c)
		}
	}
	slices.SortFunc(v.related, byStart)
	// Remove the observations without which the same call still fails.
	optional := v.related.filter(func(c *Call) bool { return c != culprit && c.observes() })
	for size := len(optional); size > 0; size /= 2 {
		var needed History
		for chunk := range slices.Chunk(optional, size) {
			rest := slices.DeleteFunc(slices.Clone(history), func(step porcupine.Operation) bool {
				return slices.Contains(chunk, step.Metadata.(*Call))
			})
			if c, _ := findCulprit(model, rest); c != culprit {
				needed = append(needed, chunk...)
				continue
			}
			history, v.related = rest, v.related.filter(func(c *Call) bool { return !slices.Contains(chunk, c) })
		}
		optional = needed
	}
	return v
}

// findCulprit returns the first call that no linearization gets past, or nil.
func findCulprit(model porcupine.Model, history steps) (culprit *Call, decided bool) {
	budget, step, deadline := maxSteps, model.Step, time.Now().Add(searchTimeout)
	model.StepContext = func(_ context.Context, state, input, output any) (bool, any) {
		if budget--; budget < 0 || time.Now().After(deadline) {
			budget = -1
			return false, nil
		}
		return step(state, input, output)
	}
	result, info := porcupine.CheckOperationsVerbose(model, history, 0)
	if result == porcupine.Ok || budget < 0 {
		return nil, result == porcupine.Ok
	}
	for _, order := range append(info.PartialLinearizations()[0], nil) {
		done := make([]bool, len(history))
		for _, i := range order {
			done[i] = true
		}
		var stuck *porcupine.Operation
		for i := range history {
			if !done[i] && (stuck == nil || history[i].Return < stuck.Return) {
				stuck = &history[i]
			}
		}
		if c := stuck.Metadata.(*Call); culprit == nil || c.End > culprit.End {
			culprit = c
		}
	}
	return culprit, true
}
