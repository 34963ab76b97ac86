package exported

import (
	"errors"

	"github.com/kelson/kelson/sdk/go/internal/generated/clock"
	"github.com/kelson/kelson/sdk/go/internal/wit"
)

// begin tells the adapter, which answers the runtime's WASI, what time it is.
//
//go:wasmimport wasi_snapshot_preview1 kelson_begin
func begin(now, wall, seed uint64)

// Ask is scheduler.ask.
func Ask(question, arguments string) wit.Result[string, string] {
	begin(clock.Now(), clock.Wall(), clock.Seed())
	if Scheduler == nil {
		return wit.ResultOf("", errors.New("call kelson.Export in func init: main is never run"))
	}
	return wit.ResultOf(Scheduler.Ask(question, arguments))
}

// Restore is scheduler.restore.
func Restore() wit.Result[struct{}, string] {
	begin(clock.Now(), clock.Wall(), clock.Seed())
	return wit.ResultOf(struct{}{}, Scheduler.Restore())
}

// Turn is scheduler.turn.
func Turn(now, seed, number uint64) wit.Result[struct{}, string] {
	begin(now, clock.Wall(), seed)
	return wit.ResultOf(struct{}{}, Scheduler.Turn(now, seed, number))
}
