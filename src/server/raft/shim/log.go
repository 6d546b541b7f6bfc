package main

import "fmt"

// panicLogger is the library's logger. It discards ordinary messages, because Ready and the status carry the same
// information. The library reports a broken invariant through Panic or Fatal. Both become panics, which the shim
// recovers so that only the affected group stops.
type panicLogger struct{}

func (panicLogger) Debug(...any)            {}
func (panicLogger) Debugf(string, ...any)   {}
func (panicLogger) Info(...any)             {}
func (panicLogger) Infof(string, ...any)    {}
func (panicLogger) Warning(...any)          {}
func (panicLogger) Warningf(string, ...any) {}
func (panicLogger) Error(...any)            {}
func (panicLogger) Errorf(string, ...any)   {}

func (panicLogger) Fatal(v ...any)                 { panic(fmt.Sprint(v...)) }
func (panicLogger) Fatalf(format string, v ...any) { panic(fmt.Sprintf(format, v...)) }
func (panicLogger) Panic(v ...any)                 { panic(fmt.Sprint(v...)) }
func (panicLogger) Panicf(format string, v ...any) { panic(fmt.Sprintf(format, v...)) }
