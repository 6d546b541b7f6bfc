package main

import (
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// Each round has new directories "a" and "b", and uses either the names or the file.
var names = [...]string{"a/x", "b/x", "a/y", "b/y"}

const (
	filePath  = "a/file"
	childName = "c"    // The only name in a directory that has one of `names`. It is always a file.
	heldPath  = "held" // Stands for the directory that the worker has opened with "opendir".
)

// Writes and truncations start and end at these offsets, so that they collide within pages and across them.
var boundaries = []int{0, 40, 300, pageSize - 100, pageSize, pageSize + 100, 2 * pageSize, 3 * pageSize}

// A workload lists actions; see addNameAction and addFileAction. Each round uses the first two, and a random subset
// of the others with random weights. That finds more than one fixed mix (Groce et al., "Swarm Testing", 2012).
// A workload with "create" or "unlink" is about names, and one with "race" consists of addRace. One with "poll"
// consists of addPolledRewrites.
var workloads = map[string]string{
	"names": "create stat rename open create-exclusive unlink link mkdir rmdir rename-noreplace rename-exchange " +
		"child held",
	"races":    "rename rename unlink create rename-noreplace rename-exchange rmdir link race",
	"rewrites": "rewrite read sendfile mmap fstat truncate",
	"status":   "rewrite poll",
	"writes":   "pwrite sendfile read mmap fsync close",
	"mappings": "store read msync load pwrite sendfile mmap close",
	"appends":  "append read sendfile mmap fstat truncate close",
	"locks":    "lock read lock-and-close pwrite store sendfile mmap",
	"mixed":    "pwrite read store load append truncate rewrite sendfile mmap fstat fsync msync close lock",
}

// A generator produces the calls of one round.
type generator struct {
	*rand.Rand
	actions    []string // An action occurs as often as its weight says.
	names      []string
	boundaries []int
	resizes    bool // The size of the file can change.

	bursts             [][workers][]Call
	scripts            [workers][]Call      // The burst that is being generated.
	worker             int                  // The worker to which add appends.
	open               [workers]map[int]int // The long-lived descriptors, by their flags.
	calls, descriptors int
	value              byte
}

func pick[T any](g *generator, choices ...T) T { return choices[g.IntN(len(choices))] }

// generateRound returns bursts of calls. The workers start each burst together.
func generateRound(actions []string, random *rand.Rand) [][workers][]Call {
	g := &generator{Rand: random}
	g.names, g.boundaries = names[:2+g.IntN(len(names)-1)], boundaries[:pick(g, 3, 6, len(boundaries))]
	races := slices.Contains(actions, "race")
	onNames := slices.Contains(actions, "create") || slices.Contains(actions, "unlink")
	for i, action := range actions {
		weight := pick(g, 0, 0, 1, 3)
		if i < 2 {
			weight = pick(g, 1, 3)
		}
		if action != "race" {
			g.actions = append(g.actions, slices.Repeat([]string{action}, weight)...)
		}
	}
	g.resizes = g.uses("append") || g.uses("truncate") || g.uses("rewrite")
	for w := range workers {
		g.open[w] = map[int]int{}
	}

	if !onNames && !g.resizes {
		g.worker = g.IntN(workers)
		size := g.boundaries[len(g.boundaries)-1]
		g.withNewDescriptor(unix.O_WRONLY, func(d int) {
			sparse := Call{Op: "truncate", Descriptor: d, Offset: size}
			g.add(pick(g, sparse, Call{Op: "pwrite", Descriptor: d, Length: size}))
		})
		g.endBurst()
	}
	// A burst uses fewer than 128 values.
	for length := pick(g, 1, 2, 4); g.calls < 250 && g.value < 128; g.endBurst() {
		if races {
			g.addRace()
			continue
		}
		if g.uses("poll") {
			g.addPolledRewrites()
			continue
		}
		// A mount that is alone for a while acquires leases and delegations, which the next burst recalls.
		for _, g.worker = range g.Perm(workers)[:pick(g, 1, 2, 3, 5, workers, workers)] {
			for range length {
				if action := pick(g, g.actions...); onNames {
					g.addNameAction(action, pick(g, g.names...))
				} else {
					g.addFileAction(action)
				}
			}
		}
	}
	for g.worker = range workers {
		g.closeAll(onNames)
	}
	g.endBurst()
	for g.worker = range mounts {
		if !onNames {
			g.add(Call{Op: "read", Length: wholeFile})
			continue
		}
		for _, name := range g.names {
			g.add(Call{Op: "stat", Path: name})
			g.add(Call{Op: "stat", Path: name + "/" + childName})
		}
	}
	g.endBurst()
	return g.bursts
}

func (g *generator) uses(action string) bool { return slices.Contains(g.actions, action) }

func (g *generator) endBurst() { g.bursts, g.scripts = append(g.bursts, g.scripts), [workers][]Call{} }

// addRace lets one worker of each mount make the same call, on a name that exists and that the mount has cached.
func (g *generator) addRace() {
	var racers []int
	for mount := range mounts {
		racers = append(racers, mount+mounts*g.IntN(workers/mounts))
	}
	path := pick(g, g.names...)
	g.worker = g.IntN(workers)
	g.add(Call{Op: pick(g, "create", "create", "mkdir"), Path: path})
	g.endBurst()
	for _, g.worker = range racers {
		g.add(Call{Op: "stat", Path: path})
	}
	g.endBurst()
	action, seed := pick(g, g.actions...), g.Uint64()
	for _, g.worker = range racers {
		g.Rand = rand.New(rand.NewPCG(seed, 0))
		g.addNameAction(action, path)
	}
	// Some calls should still be resolving their names when the first one commits.
	for _, w := range racers[1:] {
		g.scripts[w][0].Delay = time.Duration(g.IntN(pick(g, 1000, 4000))) * time.Microsecond
	}
}

// addPolledRewrites lets one worker keep rewriting the file, while all workers of another mount keep reading it.
func (g *generator) addPolledRewrites() {
	const rewrites = 4
	writer := g.IntN(workers)
	g.worker = writer
	for range rewrites {
		first := len(g.scripts[writer])
		g.addFileAction("rewrite")
		g.scripts[writer][first].Delay = time.Duration(g.IntN(5000)) * time.Microsecond
	}
	for g.worker = (writer + 1) % mounts; g.worker < workers; g.worker += mounts {
		read := Call{Op: "read", Length: wholeFile, Poll: true}
		if g.IntN(2) == 0 {
			read.Descriptor = g.longLived(Call{Op: "open-file", Flags: unix.O_RDONLY})
		}
		for range rewrites {
			g.add(read)
		}
	}
}

func (g *generator) add(c Call) {
	c.Worker = g.worker
	g.calls++
	if c.writes() || c.Op == "mkdir" {
		g.value++
		c.Value = g.value
	}
	c.CheckSize = g.resizes && c.is("mmap", "load", "store")
	g.scripts[g.worker] = append(g.scripts[g.worker], c)
}

func (g *generator) addNameAction(action, path string) {
	c := Call{Op: action, Path: path}
	switch {
	case c.renames() || action == "link":
		c.Target = g.names[(indexOf(path)+1+g.IntN(len(g.names)-1))%len(g.names)]
	case action == "stat":
		c.Poll = g.IntN(4) == 0
	case action == "held":
		if g.IntN(3) == 0 {
			g.closeAll(true)
		}
		c.Path, c.Descriptor = heldPath, g.longLived(Call{Op: "opendir", Path: c.Path})
		fallthrough
	case action == "child":
		c.Op, c.Path = pick(g, "create", "create-exclusive", "unlink", "stat"), c.Path+"/"+childName
	}
	g.add(c)
}

func (g *generator) addFileAction(action string) {
	withDescriptor := func(flags int, use func(d int)) {
		if g.IntN(3) == 0 {
			g.withNewDescriptor(flags, use)
		} else {
			use(g.longLived(Call{Op: "open-file", Flags: flags}))
		}
	}
	access := func(d int) { g.add(g.access(action, d)) }
	writable := pick(g, unix.O_WRONLY, unix.O_RDWR)
	switch action {
	case "read", "sendfile", "mmap", "fstat":
		c := g.access(action, 0)
		if c.Poll = g.IntN(2) == 0; g.IntN(3) != 0 {
			c.Descriptor = g.longLived(Call{Op: "open-file", Flags: pick(g, unix.O_RDONLY, unix.O_RDWR)})
		}
		g.add(c)
	case "pwrite", "truncate", "fsync":
		withDescriptor(writable, access)
	case "store", "load", "msync":
		withDescriptor(unix.O_RDWR, access)
	case "append":
		withDescriptor(writable|unix.O_APPEND, access)
	case "rewrite":
		g.withNewDescriptor(writable|unix.O_TRUNC, func(d int) {
			g.add(Call{Op: "pwrite", Descriptor: d, Length: pick(g, g.boundaries[1:]...)})
		})
	case "close":
		g.closeAll(false)
	case "lock":
		withDescriptor(unix.O_RDWR, func(d int) {
			lock := g.addLockedAccesses(d)
			g.add(Call{Op: "unlock", Descriptor: d, Lock: lock.Lock, Offset: lock.Offset, Length: lock.Length})
		})
	case "lock-and-close":
		g.withNewDescriptor(unix.O_RDWR, func(d int) { g.addLockedAccesses(d) })
	default:
		panic("unknown action " + action)
	}
}

// access returns a call with random arguments.
func (g *generator) access(op string, descriptor int) Call {
	c := Call{Op: op, Descriptor: descriptor}
	first := g.IntN(len(g.boundaries) - 1)
	switch {
	case op == "truncate":
		c.Offset = pick(g, 0, pick(g, g.boundaries...))
	case op == "append":
		c.Length = pick(g, 1, 40, 900)
	case c.reads() && g.IntN(2) == 0:
		c.Length = wholeFile
		if op == "mmap" && !g.resizes {
			c.Length = g.boundaries[len(g.boundaries)-1]
		}
	case c.reads() || c.writes() || op == "load":
		c.Offset = g.boundaries[first]
		c.Length = pick(g, g.boundaries[first+1], pick(g, g.boundaries[first+1:]...)) - c.Offset
	}
	return c
}

// addLockedAccesses returns the call that acquires the lock. A worker holds one lock at most, so it cannot deadlock.
func (g *generator) addLockedAccesses(d int) Call {
	lock := Call{Op: "lock", Descriptor: d, Lock: pick(g, "flock", "fcntl", "ofd")}
	lock.Shared, lock.Wait = g.IntN(4) == 0, g.IntN(2) == 0
	if lock.Lock != "flock" {
		lock.Offset, lock.Length = g.IntN(2), 1+g.IntN(2)
	}
	g.add(lock)
	either := func(usual, other string) Call {
		if !slices.Contains(g.actions, other) {
			other = usual
		}
		return g.access(pick(g, usual, other), d)
	}
	g.add(either("read", pick(g, "sendfile", "mmap")))
	if !lock.Shared {
		g.add(either("pwrite", "store"))
	}
	return lock
}

func (g *generator) addOpen(c Call) int {
	g.descriptors++
	c.Descriptor = g.descriptors
	g.add(c)
	return c.Descriptor
}

func (g *generator) withNewDescriptor(flags int, use func(d int)) {
	d := g.addOpen(Call{Op: "open-file", Flags: flags})
	use(d)
	g.add(Call{Op: "close", Descriptor: d})
}

// longLived returns the worker's descriptor with the flags of `open`, which it adds if there is none.
func (g *generator) longLived(open Call) int {
	if g.open[g.worker][open.Flags] == 0 {
		g.open[g.worker][open.Flags] = g.addOpen(open)
	}
	return g.open[g.worker][open.Flags]
}

func (g *generator) closeAll(directories bool) {
	for _, d := range slices.Sorted(maps.Values(g.open[g.worker])) {
		if directories {
			g.add(Call{Op: "closedir", Path: heldPath, Descriptor: d})
		} else {
			g.add(Call{Op: "close", Descriptor: d})
		}
	}
	clear(g.open[g.worker])
}
