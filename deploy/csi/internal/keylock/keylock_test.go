package keylock

import (
	"context"
	"sync"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestLockBlocksOnlyItsOwnKey(t *testing.T) {
	var set Set
	expired, cancel := context.WithCancel(t.Context())
	cancel()
	unlock, _ := set.Lock(t.Context(), "a")
	if _, err := set.Lock(expired, "a"); status.Code(err) != codes.Aborted {
		t.Errorf("locking a held key returned %v", err)
	}
	if _, err := set.Lock(expired, "b"); err != nil {
		t.Errorf("locking another key returned %v", err)
	}
	unlock()
	if _, err := set.Lock(expired, "a"); err != nil {
		t.Errorf("locking a released key returned %v", err)
	}
}

func TestEveryWaiterGetsTheLock(t *testing.T) {
	var set Set
	var group sync.WaitGroup
	count := 0
	for range 100 {
		group.Go(func() {
			unlock, _ := set.Lock(t.Context(), "a")
			defer unlock()
			count++
		})
	}
	group.Wait()
	if count != 100 || len(set.held) != 0 {
		t.Errorf("count=%d held=%d", count, len(set.held))
	}
}
