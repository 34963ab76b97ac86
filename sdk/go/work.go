package kelson

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/kelson/kelson/sdk/go/internal/generated/outcome"
	"github.com/kelson/kelson/sdk/go/internal/generated/state"
	"github.com/kelson/kelson/sdk/go/internal/generated/tables"
)

// Work is one look at one workload: what there is of it, and all that can be wanted for it.
//
// Each look says anew all that is wanted: tasks to start, a wake-up. A method that returns a bool
// reports whether the turn had room. What had none is left out, and the workload is looked at again
// at once.
type Work struct {
	Seat
	Workload
	// Template is what its specification says of tasks.
	Template Template

	record *record
	// offered becomes offers when tasks are to start.
	offered []offerRun
	offers  []offer
	memo    memo
	random  *rand.Rand
	// hasNoted tells that it has had the one note for which there are spare bytes.
	hasNoted bool
	// fault is why the look fails, whatever Tend returns.
	fault error
}

func (t *turn) newWork(r *record, seat Seat) *Work {
	work := &Work{Seat: seat, Template: r.template, record: r}
	t.cluster.decode(r, &work.Workload)
	t.at = &work.Workload
	return work
}

func (w *Work) task(row int) taskRow { return taskRow{&w.turn.cluster.tasks, row} }

// Tasks returns views of its tasks, ended ones included, by slot and then by age. What is asked for
// in this look shows in the next.
func (w *Work) Tasks() []Task { return w.TasksOf(w.ID) }

// Refusals returns what was refused of the last turn that was about this workload or its tasks.
func (w *Work) Refusals() []Refusal {
	var own []Refusal
	for _, refusal := range w.turn.readRefusals() {
		if refusal.Workload == w.ID {
			own = append(own, refusal)
		}
	}
	return own
}

// SpecOf reads the specification of one of its last ten generations into a pointer, its template
// included.
func (w *Work) SpecOf(generation uint64, into any) error {
	text, ok := tables.WorkloadSpec(uint64(w.ID), generation).Get()
	if !ok {
		return fmt.Errorf("generation %d is not retained", generation)
	}
	return w.decode([]byte(text), into)
}

// Volumes returns the slots whose volumes are there, each with the only agent that its task can go
// to; 0: none for now. [Work.Start] heeds that by itself.
func (w *Work) Volumes() map[int]AgentID { return w.volumes(w.Generation) }

func (w *Work) volumes(generation uint64) map[int]AgentID {
	homes := map[int]AgentID{}
	for page := uint32(0); ; page++ {
		rows := tables.Volumes(uint64(w.ID), generation, 0, page)
		if len(rows.Slot) == 0 {
			return homes
		}
		for i, slot := range rows.Slot {
			homes[int(slot)] = AgentID(rows.Agent[i])
		}
	}
}

// Suitable is an agent that meets the constraints of a workload.
type Suitable struct {
	Agent AgentID
	// IsOpen tells whether it takes tasks now. One that does not is unreachable or draining, and
	// what runs there is best left alone.
	IsOpen bool
}

// SuitableAgents returns those on which a task belongs where each is to have one, in order.
func (w *Work) SuitableAgents() []Suitable {
	var all []Suitable
	for after := uint32(0); ; {
		rows := tables.SuitableAgents(uint64(w.ID), w.Generation, 0, after)
		if len(rows.Agent) == 0 {
			return all
		}
		for i, agent := range rows.Agent {
			all, after = append(all, Suitable{AgentID(agent), rows.SuitableFlags[i]&1 != 0}), agent
		}
	}
}

// Rand returns random numbers that go by the seed of the turn and by the workload, so that a turn
// that is repeated or previewed decides the same.
func (w *Work) Rand() *rand.Rand {
	if w.random == nil {
		w.random = rand.New(rand.NewPCG(w.Seed(), uint64(w.ID)))
	}
	return w.random
}

// KillReason is why a task is ended.
type KillReason uint32

// The reasons to end a task.
const (
	KillReplaced   KillReason = iota // another takes its place
	KillScaledDown                   // fewer are wanted
	KillRemoved                      // its workload was removed
	KillUnhealthy                    // the only one that counts as a failure in [Task.Attempts]
)

// Kill ends a task.
func (w *Work) Kill(task TaskID, reason KillReason) bool {
	if !w.hasRoom(0) {
		return false
	}
	w.wishes().count(priceKill, 0)
	w.wishes().name(w.group, task)
	k := &w.wishes().kills
	k.group, k.task = append(k.group, w.group), append(k.task, uint64(task))
	k.reason = append(k.reason, uint32(reason))
	return true
}

// Forget drops a task that has ended from the rows.
func (w *Work) Forget(task TaskID) bool {
	if !w.hasRoom(0) {
		return false
	}
	out, group := w.wishes(), w.group
	out.count(priceForget, 0)
	out.name(group, task)
	if group == 0 && out.named[task] {
		// Group 0 comes first, and a group that names a forgotten task is refused.
		group = out.newGroup()
	}
	f := &out.forgets
	f.group, f.task = append(f.group, group), append(f.task, uint64(task))
	return true
}

// Send says something to a task, which reads it from its socket in the order in which it was said;
// 64 may wait there. It panics where the JSON has more than 4,096 bytes.
func (w *Work) Send(task TaskID, message any) bool {
	body, group := string(encode(message)), w.group
	if len(body) > messageBytes {
		panic(fmt.Sprintf("message of %d bytes exceeds the limit of %d", len(body), messageBytes))
	}
	w.Spend(4 + len(body)/bytesOfARow)
	// One look may have much to say, and that takes fuel.
	w.isCut = w.isCut || w.isTending && w.turn.rows > mostRows+len(w.record.tasks)
	if !w.hasRoom(len(body)) {
		return false
	}
	// That to an ended task is refused, and is not to take along what was heard of it.
	if to := w.task(w.turn.cluster.tasks.rowOf[task]); to.isThere() && to.HasEnded() {
		group = 0
	}
	w.ask(priceNote, len(body), func() { outcome.Send(group, uint64(task), body) })
	return true
}

// Notef tells people of an event, in 1,000 bytes at the most. Each call is another event.
func (w *Work) Notef(format string, args ...any) bool {
	text, id := clip(fmt.Sprintf(format, args...), textBytes), uint64(w.ID)
	if w.isTending && w.hasNoted && w.wishes().left.bytes-len(text) < w.turn.words {
		w.isCut = true
		return false
	}
	if !w.hasSpare(len(text)) {
		return false
	}
	w.hasNoted = true
	w.ask(priceNote, len(text), func() { outcome.Note(id, text) })
	return true
}

// DeclareGood makes a generation what a rollback goes back to.
func (w *Work) DeclareGood(generation uint64) bool {
	if !w.hasSpare(0) {
		return false
	}
	w.wishes().count(priceGood, 0)
	outcome.SetGoodGeneration(w.group, uint64(w.ID), generation)
	return true
}

// Quarantine gives a generation up: it is not tried again until git changes it, and tasks that run
// go on. The reason is one word.
func (w *Work) Quarantine(generation uint64, reason string) bool {
	if reason = clip(reason, reasonBytes); !w.hasSpare(len(reason)) {
		return false
	}
	w.wishes().count(priceQuarantine, len(reason))
	outcome.Quarantine(w.group, uint64(w.ID), generation, reason)
	return true
}

// ask notes an operation that crosses by itself at the end of the turn.
func (w *Work) ask(row, texts int, say func()) {
	out := w.wishes()
	out.count(row, texts)
	out.others = append(out.others, say)
}

// Health is how a workload does.
type Health uint32

// How a workload may do.
const (
	Healthy     Health = iota // all that is wanted runs and works, or is done
	Progressing               // on the way
	Degraded                  // something is wrong that may not mend itself
	Suspended                 // a person holds it
)

// Rollout is where the newest generation of a workload stands.
type Rollout uint32

// Where a rollout may stand.
const (
	RolloutProgressing Rollout = iota // on the way
	RolloutComplete                   // it runs, or is done
	RolloutRolledBack                 // it failed, and the good one runs again
	RolloutPaused                     // it failed, and a person must decide
)

// Status is what people are told of a workload. What has done its work is Healthy and
// RolloutComplete, what has failed for good Degraded and RolloutPaused: kelson wait goes by that.
type Status struct {
	Health  Health
	Rollout Rollout
	// Reason is one word, such as "Waiting"; empty where all is well.
	Reason string
	// Message is one sentence.
	Message string
}

// Say tells how the workload does; only in Tend. What was said before is not said again, and what
// is said last in one look counts.
func (w *Work) Say(status Status) {
	w.mustTend("Say")
	status.Reason = clip(status.Reason, reasonBytes)
	status.Message = clip(status.Message, textBytes)
	w.memo.status, w.memo.statusOf = status, w.Generation
}

// WakeAt asks for another look at a cluster time; the earliest wins. It counts only in Tend.
func (w *Work) WakeAt(at Time) { w.memo.alarms[byCluster].set(int64(at)) }

// WakeAtWall is the same by wall time.
func (w *Work) WakeAtWall(at time.Time) { w.memo.alarms[byWall].set(at.UnixMilli()) }

// HasPassed reports whether so long has gone by since a cluster time. Where not, there is another
// look when it has.
func (w *Work) HasPassed(d time.Duration, since Time) bool {
	at := since.Add(d)
	if at > w.Now() {
		w.WakeAt(at)
	}
	return at <= w.Now()
}

func (w *Work) mustTend(method string) {
	if !w.isTending {
		panic(method + " is allowed only in Tend, which runs after each call and message")
	}
}

// clear ends and forgets tasks that are not wanted.
func (w *Work) clear(tasks []int, reason KillReason) {
	for _, row := range tasks {
		if task := w.task(row); task.HasEnded() {
			w.Forget(task.id())
		} else if task.IsLive() {
			w.Kill(task.id(), reason)
		}
	}
}

// clearAway ends and drops all that is left of a workload that was removed.
func (w *Work) clearAway() {
	w.clear(w.record.tasks, KillRemoved)
	keys := state.List(keptKey(w.ID, ""), "")
	w.Spend(len(keys))
	for _, key := range keys {
		if !w.hasRoom(0) || !w.write(key, nil) {
			break
		}
	}
	// There may be more than one list holds.
	w.isCut = w.isCut || len(keys) > 0
}
