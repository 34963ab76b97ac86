package kelson

import (
	"cmp"
	"math"
	"time"

	"github.com/kelson/kelson/sdk/go/internal/generated/tables"
)

// The bits of a plan's options.
const (
	optionPerAgent = 1 << iota
	optionUnavailableIsPercent
	optionSurgeIsPercent
	optionHasVolumes
	optionHasFixedPort
)

// actionForget is the action of a plan that is not a [KillReason].
const actionForget = 4

// fuelOfARow converts fuel to the unit of [Work.Spend].
const fuelOfARow = 6000

// Rolling says how a new version is rolled out. It may be a field of a [Spec].
type Rolling struct {
	// MaxUnavailable is how many tasks may be away meanwhile; at least 1 where there is no surge.
	MaxUnavailable Amount `json:"maxUnavailable" default:"0" doc:"How many tasks may be away."`
	// MaxSurge is how many new tasks may run beside those that they replace. None do where tasks
	// have volumes, or ask for a port by its number.
	MaxSurge Amount `json:"maxSurge" default:"0" doc:"How many new tasks may run beside old ones."`
	// MinHealthyTime is how long a new task must be healthy to count.
	MinHealthyTime time.Duration `json:"minHealthyTime" default:"5s" doc:"Until a new task counts."`
}

var defaultRolling = Rolling{MinHealthyTime: 5 * time.Second}

// Slots keeps a task running in each of some slots: it restarts with pauses, rolls new versions
// out, moves tasks off agents that are drained, and says how that goes.
type Slots struct {
	// Count wants the slots 0 to Count-1, on whichever agents.
	Count int
	// PerAgent wants a slot on each agent that suits the workload instead; its [Kind] must say
	// PerAgent too. The slot has the agent's number, where that is a million at the most.
	PerAgent bool
	// Backoff is the pauses before a slot is tried again; nil: from 1s by 1.15 up to 5m.
	Backoff *Backoff
	// Rolling is the pace of a rollout; nil: one by one, each healthy for 5s. A version that does
	// not work stops it, with as many tasks away as may be.
	Rolling *Rolling
}

// KeepGuarded is another name for [Slots.Keep].
func (s Slots) KeepGuarded(work *Work) { s.Keep(work) }

// Keep does what is to be done now, ends the tasks of all other slots, and says the status; only in
// Tend. Each of its operations stands alone: one that is refused holds up no other.
// A working task is kept while its successor cannot be placed.
func (s Slots) Keep(work *Work) {
	work.mustTend("Keep")
	if s.PerAgent && !work.turn.framework.Kinds[work.record.kind].PerAgent {
		panic("PerAgent Slots require a PerAgent Kind, or new agents would be missed")
	}
	group := work.group
	work.group = 0
	waiting := work.apply(s.plan(work))
	row := tables.SlotStatus(uint64(work.ID), uint32(waiting), work.Template.Shape)
	work.Say(Status{Health(row.Health[0]), Rollout(row.Rollout[0]), row.Reason[0], row.Message[0]})
	work.group = group
}

// plan asks the host for the next steps.
func (s Slots) plan(work *Work) tables.SlotPlanColumns {
	backoff, rolling := cmp.Or(s.Backoff, &defaultBackoff), cmp.Or(s.Rolling, &defaultRolling)
	options := bitIf(optionPerAgent, s.PerAgent) |
		bitIf(optionUnavailableIsPercent, rolling.MaxUnavailable.IsPercent) |
		bitIf(optionSurgeIsPercent, rolling.MaxSurge.IsPercent) |
		bitIf(optionHasVolumes, work.Template.HasVolumes) |
		bitIf(optionHasFixedPort, work.Template.HasFixedPort)
	slots := func(number int) uint32 { return uint32(min(max(number, 0), lastSlot+1)) }
	ms := func(span time.Duration) uint64 { return uint64(max(span.Milliseconds(), 0)) }
	thousandths := uint32(min(max(math.Round(backoff.Factor*1000), 0), math.MaxUint32))
	return tables.SlotPlan(uint64(work.ID), slots(s.Count), options,
		slots(rolling.MaxUnavailable.Number), slots(rolling.MaxSurge.Number),
		ms(rolling.MinHealthyTime), ms(backoff.Initial), thousandths, ms(backoff.Max))
}

func bitIf(bit uint32, isSet bool) uint32 {
	if isSet {
		return bit
	}
	return 0
}

// apply requests the steps of a plan, as far as the turn's budget allows. It returns how many slots
// wait.
func (w *Work) apply(plan tables.SlotPlanColumns) int {
	for i, task := range plan.Task {
		if plan.Action[i] == actionForget {
			w.Forget(TaskID(task))
		} else {
			w.Kill(TaskID(task), KillReason(plan.Action[i]))
		}
	}
	for _, at := range plan.WakeAt {
		w.WakeAt(Time(at))
	}
	starts := make([]start, len(plan.Slot))
	for i, slot := range plan.Slot {
		starts[i].slot = int(slot)
	}
	for i, agent := range plan.Agent {
		starts[i].agent = AgentID(agent)
	}
	w.Spend(len(starts) + int(plan.Fuel[0]/fuelOfARow))
	return len(w.start(starts, StartOptions{}))
}
