package main

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// Workers. a1 shares its mount with a0.
const a0, b0, c0, a1 = 0, 1, 2, 3

// at returns a call of a worker, with its times in milliseconds. Each worker has one descriptor for the file.
func at(start, end int64, worker int, c Call) *Call {
	c.Start, c.End, c.Worker = start*1e6, end*1e6, worker
	if c.Path == "" || strings.HasPrefix(c.Path, heldPath) || c.Op == "opendir" {
		c.Descriptor = worker + 1
	}
	return &c
}

func fails(errno unix.Errno, c Call) Call {
	c.Errno = errno
	return c
}

func name(op, path string) Call        { return Call{Op: op, Path: path} }
func move(op, from, to string) Call    { return Call{Op: op, Path: from, Target: to} }
func mkdir(path string, id byte) Call  { return Call{Op: "mkdir", Path: path, Value: id} }
func truncateTo(size int) Call         { return Call{Op: "truncate", Offset: size} }
func lock(kind string, from int) Call  { return Call{Op: "lock", Lock: kind, Offset: from, Length: 1} }
func read(op string, data ...Run) Call { return Call{Op: op, Length: wholeFile, Data: data} }

func finds(op, path string, number uint64, links int) Call {
	return Call{Op: op, Path: path, Inode: Inode{Number: number}, Links: links}
}

func write(op string, offset, length int, value byte) Call {
	return Call{Op: op, Offset: offset, Length: length, Value: value}
}

var (
	closeFile, msync, unlock = Call{Op: "close"}, Call{Op: "msync"}, Call{Op: "unlock"}
	claim                    = move("rename", "a/x", "b/x")
)

// An example is a history with two endings, of which the checker must accept one and reject the other.
type example struct {
	name              string
	start             History
	legal, impossible *Call
}

func nameExamples() []example {
	file := func(calls ...*Call) History {
		return append(History{at(0, 1, a0, finds("create", "a/x", 7, 1))}, calls...)
	}
	directory := func(calls ...*Call) History { return append(History{at(0, 1, a0, mkdir("a/x", 1))}, calls...) }
	return []example{
		{"double rename", file(at(2, 5, a0, claim)), at(3, 6, b0, fails(unix.ENOENT, claim)), at(3, 6, b0, claim)},
		{"double exclusive create", History{at(0, 5, a0, finds("create-exclusive", "a/x", 7, 1))},
			at(1, 6, b0, fails(unix.EEXIST, name("create-exclusive", "a/x"))),
			at(1, 6, b0, finds("create-exclusive", "a/x", 8, 1))},
		{"stale name", file(at(2, 4, a0, claim)),
			at(3, 6, b0, finds("stat", "a/x", 7, 1)), at(5, 6, b0, finds("stat", "a/x", 7, 1))},
		{"only the renaming mount lags", file(at(2, 9, a0, claim), at(3, 4, b0, finds("stat", "b/x", 7, 1))),
			at(5, 6, a1, finds("stat", "a/x", 7, 1)), at(5, 6, c0, finds("stat", "a/x", 7, 1))},
		{"stale link count", file(at(2, 3, a0, move("link", "a/x", "b/x"))),
			at(4, 5, b0, finds("stat", "a/x", 7, 2)), at(4, 5, b0, finds("stat", "a/x", 7, 1))},
		{"link uses an earlier inode", file(at(3, 4, a0, claim), at(5, 6, a0, fails(unix.ENOENT, name("stat", "a/y")))),
			at(2, 9, b0, move("link", "a/x", "a/y")), at(5, 9, b0, move("link", "a/x", "a/y"))},
		{"error of a rename combines moments", file(at(3, 4, a0, name("unlink", "a/x")), at(5, 6, a0, mkdir("b/x", 1))),
			at(2, 9, b0, fails(unix.EISDIR, claim)), at(5, 9, b0, fails(unix.EISDIR, claim))},
		{"lost exchange", file(at(2, 3, a0, finds("create", "b/x", 8, 1)),
			at(4, 5, a0, move("rename-exchange", "a/x", "b/x"))),
			at(6, 7, b0, finds("open", "a/x", 8, 1)), at(6, 7, b0, finds("open", "a/x", 7, 1))},
		{"removal of a directory with a child", directory(at(2, 5, a0, finds("create", "a/x/c", 7, 1))),
			at(3, 6, b0, fails(unix.ENOTEMPTY, name("rmdir", "a/x"))), at(3, 6, b0, name("rmdir", "a/x"))},
		{"ESTALE after the rename", file(at(2, 4, a0, claim)),
			at(3, 6, b0, fails(unix.ESTALE, name("stat", "a/x"))),
			at(5, 6, b0, fails(unix.ESTALE, name("stat", "a/x")))},
		{"ESTALE without another mount", file(at(2, 4, a0, claim)),
			at(3, 6, b0, fails(unix.ESTALE, name("stat", "a/x"))),
			at(3, 6, a1, fails(unix.ESTALE, name("stat", "a/x")))},
		{"ESTALE in a moved directory",
			directory(at(2, 3, b0, name("opendir", "a/x")), at(4, 5, a0, claim), at(8, 9, a0, name("rmdir", "b/x"))),
			at(10, 11, b0, fails(unix.ESTALE, name("stat", "held/c"))),
			at(6, 7, b0, fails(unix.ESTALE, name("stat", "held/c")))},
	}
}

func fileExamples() []example {
	ones := func(calls ...*Call) History {
		return append(History{at(0, 1, a0, write("pwrite", 0, 300, 1)), at(2, 3, a0, closeFile)}, calls...)
	}
	rewrite := []*Call{at(4, 5, a0, truncateTo(0)), at(6, 7, a0, write("pwrite", 0, 40, 2)), at(8, 9, a0, closeFile)}
	overwrite := []*Call{at(4, 5, a0, write("pwrite", 0, 300, 2)), at(20, 22, a0, closeFile)}
	stores := []*Call{at(4, 5, a0, write("store", 0, 40, 2)),
		at(4, 5, b0, write("store", 40, 260, 3)), at(6, 7, a0, msync)}
	appends := History{at(0, 2, a0, write("append", 0, 10, 1)), at(3, 4, b0, write("append", 0, 10, 2))}
	flock := []*Call{at(4, 5, a0, lock("flock", 0)), at(6, 7, a0, write("pwrite", 0, 300, 2)), at(8, 9, a0, unlock)}
	return []example{
		{"zeros in a rewritten file", ones(rewrite...),
			at(4, 9, b0, read("read", Run{2, 40}, Run{1, 260})), at(4, 9, b0, read("read", Run{0, 40}))},
		{"zeros after a truncation", ones(at(4, 6, a0, truncateTo(40))),
			at(5, 8, b0, read("read", Run{1, 40}, Run{0, 260})), at(7, 8, b0, read("read", Run{1, 40}, Run{0, 260}))},
		{"zeros before the data of a write", ones(at(4, 5, a0, write("pwrite", 400, 10, 2)), at(8, 9, a0, closeFile)),
			at(6, 7, b0, read("read", Run{1, 300}, Run{0, 100}, Run{2, 10})),
			at(6, 7, b0, read("read", Run{1, 300}, Run{0, 110}))},
		{"old data after close", ones(overwrite...),
			at(21, 24, b0, read("sendfile", Run{1, 300})), at(23, 24, b0, read("sendfile", Run{1, 300}))},
		{"old data on the writer's mount", ones(overwrite...),
			at(6, 7, b0, read("read", Run{1, 300})), at(6, 7, a1, read("read", Run{1, 300}))},
		{"old data after a third mount saw the new", ones(append(overwrite,
			at(6, 8, c0, read("read", Run{2, 300})))...),
			at(7, 10, b0, read("read", Run{1, 300})), at(9, 10, b0, read("read", Run{1, 300}))},
		{"a mapping lags until the close", ones(append(overwrite, at(6, 8, c0, read("read", Run{2, 300})))...),
			at(9, 10, b0, read("mmap", Run{1, 300})), at(23, 24, b0, read("mmap", Run{1, 300}))},
		{"close covers only its own writes", ones(append(overwrite,
			at(6, 7, a1, write("pwrite", 300, 9, 3)), at(8, 9, a1, closeFile))...),
			at(10, 11, b0, read("read", Run{1, 300}, Run{3, 9})), at(10, 11, b0, read("read", Run{2, 300}))},
		{"old size", ones(rewrite...),
			at(10, 11, b0, Call{Op: "fstat", Size: 40}), at(10, 11, b0, Call{Op: "fstat", Size: 300})},
		{"write is published after a truncation", ones(append(overwrite, at(6, 7, b0, truncateTo(0)))...),
			at(23, 24, c0, read("read", Run{2, 300})), at(23, 24, c0, read("read", Run{1, 300}))},
		{"lost bytes of a shared page", ones(append(stores, at(8, 9, b0, msync))...),
			at(10, 11, c0, read("read", Run{2, 40}, Run{3, 260})),
			at(10, 11, c0, read("read", Run{1, 40}, Run{3, 260}))},
		{"msync fails without a store", ones(stores...),
			at(8, 9, b0, fails(unix.EIO, msync)), at(8, 9, c0, fails(unix.EIO, msync))},
		{"failed msync loses only its own stores",
			ones(append(stores, at(8, 9, c0, truncateTo(400)), at(10, 11, b0, fails(unix.EIO, msync)))...),
			at(12, 13, c0, read("read", Run{2, 40}, Run{1, 260}, Run{0, 100})),
			at(12, 13, c0, read("read", Run{1, 300}, Run{0, 100}))},
		{"EINTR after the truncation", ones(rewrite...),
			at(4, 6, b0, fails(unix.EINTR, read("read"))), at(300, 301, b0, fails(unix.EINTR, read("read")))},
		{"SIGBUS after the truncation", ones(rewrite...),
			at(4, 6, b0, fails(sigbus, read("mmap"))), at(300, 301, b0, fails(sigbus, read("mmap")))},
		{"lost append", appends,
			at(5, 6, c0, read("read", Run{1, 10}, Run{2, 10})), at(5, 6, c0, read("read", Run{2, 10}))},
		{"torn append", appends,
			at(3, 6, c0, read("read", Run{1, 10}, Run{2, 5})), at(5, 6, c0, read("read", Run{1, 10}, Run{2, 5}))},
		{"appends out of order", appends,
			at(5, 6, c0, read("read", Run{1, 10}, Run{2, 10})), at(5, 6, c0, read("read", Run{2, 10}, Run{1, 10}))},
		{"append at the end before a truncation", ones(at(4, 5, a0, truncateTo(0)),
			at(6, 7, b0, write("append", 0, 10, 2))),
			at(8, 9, c0, read("read", Run{2, 10})), at(8, 9, c0, read("read", Run{0, 300}, Run{2, 10}))},
		{"two holders of a flock", ones(flock...), at(6, 9, b0, lock("flock", 0)), at(6, 7, b0, lock("flock", 0))},
		{"two holders of a range", ones(at(4, 5, a0, lock("fcntl", 0))),
			at(6, 7, b0, lock("ofd", 1)), at(6, 7, b0, lock("ofd", 0))},
		{"lock is refused without a holder", ones(flock...),
			at(6, 7, b0, fails(unix.EAGAIN, lock("flock", 0))), at(10, 11, b0, fails(unix.EAGAIN, lock("flock", 0)))},
		{"next holder reads old data", ones(append(flock, at(8, 10, b0, lock("flock", 0)))...),
			at(11, 12, b0, read("read", Run{2, 300})), at(11, 12, b0, read("read", Run{1, 300}))},
	}
}

// check works on copies, because the models annotate the calls.
func check(t *testing.T, calls ...*Call) *Violation {
	var h History
	for _, c := range calls {
		duplicate := *c
		h = append(h, &duplicate)
	}
	slices.SortStableFunc(h, byStart)
	k := checker{counts: map[string]int{}}
	v := k.check(h)
	if k.counts["undecided searches"] > 0 {
		t.Error("a search was undecided")
	}
	return v
}

func TestCheckerDetectsOnlyImpossibleHistories(t *testing.T) {
	for _, e := range append(nameExamples(), fileExamples()...) {
		t.Run(e.name, func(t *testing.T) {
			if v := check(t, append(slices.Clip(e.start), e.legal)...); v != nil {
				t.Errorf("rejected the legal history: %v", v)
			}
			if check(t, append(slices.Clip(e.start), e.impossible)...) == nil {
				t.Errorf("accepted %v", e.impossible)
			}
		})
	}
}

func TestCounterexampleOmitsUnrelatedCalls(t *testing.T) {
	h := History{at(0, 1, a0, finds("create", "a/x", 7, 1)), at(102, 105, a0, claim), at(103, 106, b0, claim)}
	for i := range int64(50) {
		h = append(h,
			at(2+2*i, 3+2*i, c0, finds("stat", "a/x", 7, 1)), at(2+2*i, 3+2*i, a1, finds("create", "a/y", 8, 1)))
	}
	const want = `no order of the namespace operations explains the marked result
Time 0 is 0.103000 s on the monotonic clock.
   start ms   end ms  process
   -103.000 -102.000  A0  create a/x -> file 7, nlink 1
     -1.000    2.000  A0  rename a/x b/x
=>    0.000    3.000  B0  rename a/x b/x
`
	if got := check(t, h...).String(); got != want {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
}

// A stall of the machine makes the writes of all workers overlap, and each of their orders is a state of its own.
func TestSearchAmongManyConcurrentWritesEnds(t *testing.T) {
	defer func(normal time.Duration) { searchTimeout = normal }(searchTimeout)
	searchTimeout = 100 * time.Millisecond
	var h History
	for i := range 2 * workers {
		start := int64(i / workers * 10)
		h = append(h, at(start, start+9, i%workers, write("pwrite", 0, 1, byte(i+1))))
	}
	for w := range workers {
		h = append(h, at(20, 29, w, closeFile))
	}
	h = append(h, at(30, 31, a0, read("read", Run{99, 1})))
	k := checker{counts: map[string]int{}}
	if k.check(h) == nil && k.counts["undecided searches"] == 0 {
		t.Error("accepted a value that was never written")
	}
}

func TestExceptionsMustBeRare(t *testing.T) {
	for stale, acceptable := range map[int]bool{10: true, 20: false} {
		k := checker{counts: map[string]int{"calls on names": 1000, "ESTALE": stale}}
		if err := k.checkRates(); (err == nil) != acceptable {
			t.Errorf("%d of 1000 calls failed with ESTALE, and the result is %v", stale, err)
		}
	}
}

// The models rely on unique values, and on a sync after each write.
func TestResizeRacesAreToleratedOnlyIfRareAndUnlocked(t *testing.T) {
	k, race := checker{counts: map[string]int{"rounds": 24}}, &Violation{resizeRace: true}
	if k.tolerates(&Violation{}, "status") || k.tolerates(race, "locks") {
		t.Error("another kind of violation was tolerated")
	}
	if !k.tolerates(race, "status") || k.tolerates(race, "status") {
		t.Error("exactly one race in 24 rounds must be tolerated")
	}
}

func TestRoundsHaveUniqueValuesAndSyncAllWrites(t *testing.T) {
	for workload, actions := range workloads {
		for seed := range uint64(50) {
			var h History
			for _, burst := range generateRound(strings.Fields(actions), rand.New(rand.NewPCG(seed, 0))) {
				for _, c := range slices.Concat(burst[:]...) {
					c.End = int64(len(h) + 1)
					h = append(h, &c)
				}
			}
			setSyncTimes(h)
			used := map[byte]bool{0: true}
			for _, c := range h.filter(func(c *Call) bool { return c.writes() || c.Op == "mkdir" }) {
				if used[c.Value] || (c.is("pwrite", "store") && c.synced == 0) {
					t.Fatalf("%s with seed %d: %v", workload, seed, c)
				}
				used[c.Value] = true
			}
		}
	}
}
