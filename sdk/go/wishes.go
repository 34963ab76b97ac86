package kelson

import (
	"slices"

	"github.com/kelson/kelson/sdk/go/internal/generated/limits"
	"github.com/kelson/kelson/sdk/go/internal/generated/outcome"
)

const (
	// mostOperations is how many a turn asks for; the rest waits for the next, which comes at once.
	mostOperations = 2000
	// spareOperations are left for a status, notes and state, where the Framework allows few.
	spareOperations = 8
	// wordsOfALook are bytes for the same.
	wordsOfALook = 5120
	// lastWords are the bytes that the SDK itself needs after a look: a status, and its own place.
	lastWords     = 1536
	mostKeptBytes = 200 << 10

	// Lengths that the treaty sets.
	textBytes    = 1000
	reasonBytes  = 64
	messageBytes = 4096
	answerBytes  = 65536
	keyBytes     = 256
	mostAtOnce   = 4096
)

// The places in outcome.prices.
const (
	priceLaunch = iota
	priceKill
	priceForget
	priceStatus
	priceGood
	priceQuarantine
	priceNote
	priceDemand
	priceWrite
)

// allowance is how much a turn may say.
type allowance struct {
	bytes, operations, writes int
}

// wishes holds what is wanted of a turn until it ends, and the account of it.
type wishes struct {
	prices    []uint32
	all, left allowance
	// spare is how many operations and writes cannot be taken by what can wait.
	spare int
	// written is the bytes of keys and values, and mostWritten its limit once that was asked for.
	written, mostWritten int
	groups               uint32
	// named are the tasks that are ended or forgotten in another group than 0.
	named map[TaskID]bool
	// tended are the workloads whose demand this turn replaces.
	tended []uint64

	unsent
	// alarms are by cluster time and by wall time.
	alarms [2]alarmTime
}

// unsent are the operations that the kernel has not been handed yet.
type unsent struct {
	launches struct {
		group, template, slot, offer []uint32
		workload, generation         []uint64
	}
	variables struct {
		row         []uint32
		name, value []string
	}
	sizes struct {
		row    []uint32
		name   []string
		amount []uint64
	}
	kills struct {
		group, reason []uint32
		task          []uint64
	}
	forgets struct {
		group []uint32
		task  []uint64
	}
	// others are the operations that cross one by one.
	others []func()
}

// alarmTime is the earliest of some times in milliseconds, or none.
type alarmTime struct {
	at    int64
	isSet bool
}

func (a *alarmTime) set(at int64) {
	if at = max(at, 0); !a.isSet || at < a.at {
		*a = alarmTime{at, true}
	}
}

func newWishes() *wishes {
	operations := int(outcome.OperationsLeft())
	all := allowance{int(outcome.BytesLeft()), operations, operations}
	spare := min(spareOperations, operations/2)
	return &wishes{prices: outcome.Prices(), all: all, left: all, spare: spare}
}

// price returns what a row counts with texts of so many bytes.
func (w *wishes) price(row, texts int) int {
	if row >= len(w.prices) {
		return int(slices.Max(w.prices)) + texts
	}
	return int(w.prices[row]) + texts
}

// count notes an operation.
func (w *wishes) count(row, texts int) {
	w.left.bytes -= w.price(row, texts)
	w.left.operations--
}

// countWrite notes a write of state.
func (w *wishes) countWrite(texts int) {
	w.left.bytes -= w.price(priceWrite, texts)
	w.left.writes--
	w.written += texts
}

// hasRoom reports whether one more operation that can wait leaves so many bytes.
func (w *wishes) hasRoom(words int) bool {
	return w.left.bytes-words >= w.price(priceLaunch, 0) &&
		w.left.operations > w.spare &&
		w.all.operations-w.left.operations < mostOperations
}

// writable returns how many more bytes of keys and values the turn may write.
func (w *wishes) writable() int {
	if w.mostWritten == 0 {
		w.mostWritten = int(limit("state-writes"))
	}
	return w.mostWritten - w.written
}

func limit(name string) uint64 {
	for _, pair := range limits.All() {
		if pair.F0 == name {
			return pair.F1
		}
	}
	return 0
}

func (w *wishes) newGroup() uint32 {
	w.groups++
	return w.groups
}

// name notes that a group ends or forgets a task.
func (w *wishes) name(group uint32, task TaskID) {
	if group == 0 {
		return
	}
	if w.named == nil {
		w.named = map[TaskID]bool{}
	}
	w.named[task] = true
}

func (w *wishes) wakeAt(at Time) { w.alarms[byCluster].set(int64(at)) }

// send hands the operations so far to the kernel. Launches go before forgets, so that the kernel
// still sees what a slot has been through when it counts attempts.
func (w *wishes) send() {
	if k := &w.kills; len(k.task) > 0 {
		outcome.Kill(k.group, k.task, k.reason)
	}
	if v := &w.variables; len(v.row) > 0 {
		outcome.LaunchEnvironment(v.row, v.name, v.value)
	}
	if s := &w.sizes; len(s.row) > 0 {
		outcome.LaunchResources(s.row, s.name, s.amount)
	}
	if l := &w.launches; len(l.offer) > 0 {
		outcome.Launch(l.group, l.workload, l.generation, l.template, l.slot, l.offer)
	}
	if f := &w.forgets; len(f.task) > 0 {
		outcome.Forget(f.group, f.task)
	}
	for _, say := range w.others {
		say()
	}
	w.unsent = unsent{}
}

// flush ends the turn.
func (w *wishes) flush() {
	w.send()
	outcome.SyncDemand(w.tended)
	if alarm := w.alarms[byCluster]; alarm.isSet {
		outcome.WakeAt(uint64(alarm.at))
	}
	if alarm := w.alarms[byWall]; alarm.isSet {
		outcome.WakeAtWall(uint64(alarm.at))
	}
}
