// The checker runs random, colliding calls on three mounts of one file system, and checks their results against
// docs/semantics.md with Porcupine, a linearizability checker.
//
//	checker [OPTION...] DIR DIR DIR
//
// Each DIR is the same directory, through another mount. Three worker processes use each of them. The checker works in
// rounds of a few hundred calls on new names and files, so its memory does not grow. workload.go generates the calls
// and worker.go executes them. names.go, data.go and locks.go have the models. The checker must run as root.
//
// A counterexample calls the mounts A, B and C, and the workers of mount A A0, A1 and A2. The exit status is 1 after
// a violation or an error. A seed repeats the calls, but not their timing.
package main

import (
	"cmp"
	"encoding/gob"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"time"
)

const hangTimeout = 90 * time.Second

var (
	workloadNames = slices.Sorted(maps.Keys(workloads))

	duration  = flag.Duration("time", 40*time.Second, "how long to run")
	chosen    = flag.String("workloads", strings.Join(workloadNames, ","), "the workloads, which take turns")
	without   = flag.String("without", "", "actions to leave out of the workloads, such as sendfile,store")
	seed      = flag.Uint64("seed", rand.Uint64N(1<<20), "determines the calls")
	limit     = flag.Int("violations", 1, "stop after this many violations")
	verbose   = flag.Bool("v", false, "print the whole round after a counterexample")
	namespace = flag.String("pid-namespace", "", "the PID namespace of the mounts, such as /proc/PID/ns/pid; "+
		"four workers stay outside it, so their requests have no process id")
	isWorker = flag.Bool("worker", false, "for internal use")
)

func main() {
	flag.Parse()
	run := runRounds
	if *isWorker {
		run = runWorker
	}
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "checker:", err)
		os.Exit(1)
	}
}

func runRounds() error {
	list := strings.Split(*chosen, ",")
	if flag.NArg() != mounts || slices.ContainsFunc(list, func(name string) bool { return workloads[name] == "" }) {
		return errors.New("expected three directories, and known workloads; see -help")
	}
	var processes [workers]*process
	for w := range workers {
		var err error
		if processes[w], err = startWorker(w); err != nil {
			return fmt.Errorf("failed to start a worker: %w", err)
		}
	}
	k := checker{counts: map[string]int{}}
	for round, start := 0, time.Now(); time.Since(start) < *duration && k.counts["violations"] < *limit; round++ {
		workload := list[round%len(list)]
		h, err := runRound(processes, workload, round)
		if err != nil {
			return fmt.Errorf("round %d of %s with seed %d: %w", round, workload, *seed, err)
		}
		k.counts["rounds"]++
		if v := k.check(h); v != nil && k.tolerates(v, workload) {
			fmt.Printf("tolerated race in round %d of %s with seed %d: %s\n", round, workload, *seed, v)
		} else if v != nil {
			k.counts["violations"]++
			fmt.Printf("violation in round %d of %s with seed %d: %s\n", round, workload, *seed, v)
			if *verbose {
				fmt.Printf("the whole round:\n%s\n", h.format(v.culprit.Start, v.culprit))
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(k.counts)) {
		fmt.Printf("%s: %d\n", name, k.counts[name])
	}
	if k.counts["violations"] > 0 {
		return errors.New("the file system violates its semantics")
	}
	return k.checkRates()
}

// runRound creates the directories of a round, executes its calls, and removes the directories.
func runRound(processes [workers]*process, workload string, round int) (h History, err error) {
	var awaited atomic.Pointer[[]Call]
	watchdog := time.AfterFunc(hangTimeout, func() {
		fmt.Printf("round %d of %s with seed %d hangs\n", round, workload, *seed)
		if script := awaited.Load(); script != nil {
			for _, c := range *script {
				fmt.Printf("  possibly in %s  %s\n", c.process(), &c)
			}
		}
		os.Exit(1)
	})
	defer watchdog.Stop()
	random := rand.New(rand.NewPCG(*seed, uint64(round)))
	prefix := func(mount int) string { return fmt.Sprintf("%s/checker.%d.%d.", flag.Arg(mount), os.Getpid(), round) }
	own := prefix(random.IntN(mounts))
	err = cmp.Or(os.Mkdir(own+"a", 0o755), os.Mkdir(own+"b", 0o755), os.WriteFile(own+filePath, nil, 0o644))
	if err != nil {
		return nil, err
	}
	actions := slices.DeleteFunc(strings.Fields(workloads[workload]), func(action string) bool {
		return slices.Contains(strings.Split(*without, ","), action)
	})
	for _, burst := range generateRound(actions, random) {
		active := slices.DeleteFunc(random.Perm(workers), func(w int) bool { return len(burst[w]) == 0 })
		for _, w := range active {
			if err := processes[w].scripts.Encode(Script{prefix(w % mounts), burst[w]}); err != nil {
				return nil, fmt.Errorf("a worker has exited: %w", err)
			}
		}
		for _, w := range active {
			var done History
			awaited.Store(&burst[w])
			if err := processes[w].results.Decode(&done); err != nil {
				return nil, fmt.Errorf("a worker has exited: %w", err)
			}
			h = append(h, done...)
		}
	}
	awaited.Store(nil)
	slices.SortFunc(h, byStart)
	return h, cmp.Or(os.RemoveAll(own+"a"), os.RemoveAll(own+"b"))
}

// A process is a running worker. It exits when this program does.
type process struct {
	scripts *gob.Encoder
	results *gob.Decoder
}

func startWorker(w int) (*process, error) {
	words := []string{os.Args[0], "-worker"}
	// A0, C0, B1, A2 and C2 enter the namespace, so each mount has both kinds of callers.
	if *namespace != "" && w%2 == 0 {
		words = append([]string{"nsenter", "--pid=" + *namespace}, words...)
	}
	command := exec.Command(words[0], words[1:]...)
	// The signals with which Go preempts a goroutine would interrupt the calls.
	command.Env, command.Stderr = append(os.Environ(), "GODEBUG=asyncpreemptoff=1", "GOMAXPROCS=1"), os.Stderr
	in, inErr := command.StdinPipe()
	out, outErr := command.StdoutPipe()
	return &process{gob.NewEncoder(in), gob.NewDecoder(out)}, cmp.Or(inErr, outErr, command.Start())
}
