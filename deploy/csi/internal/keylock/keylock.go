// Package keylock serializes the operations on one object, such as a volume or a mount point.
package keylock

import (
	"context"
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Set holds one lock for each key. The zero value is ready for use.
type Set struct {
	mu   sync.Mutex
	held map[string]chan struct{} // Unlocking closes the channel.
}

// Lock waits for the lock of key and returns the function that releases it. If ctx ends first, the error has the
// code Aborted, which makes a CSI caller retry.
func (s *Set) Lock(ctx context.Context, key string) (unlock func(), err error) {
	for {
		s.mu.Lock()
		released, busy := s.held[key]
		if !busy {
			if s.held == nil {
				s.held = map[string]chan struct{}{}
			}
			released = make(chan struct{})
			s.held[key] = released
		}
		s.mu.Unlock()
		if !busy {
			return func() {
				s.mu.Lock()
				defer s.mu.Unlock()
				delete(s.held, key)
				close(released)
			}, nil
		}
		select {
		case <-released:
		case <-ctx.Done():
			return nil, status.Errorf(codes.Aborted, "another operation on %s is in progress", key)
		}
	}
}
