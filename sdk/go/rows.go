package kelson

import (
	"time"

	"github.com/kelson/kelson/sdk/go/internal/generated/tables"
)

// WorkloadID names a workload for ever.
type WorkloadID uint64

// TaskID names a task for ever; a later task has a larger one.
type TaskID uint64

// AgentID names an agent; 0 is none.
type AgentID uint32

// Time is cluster time in milliseconds. It only goes forward: durations, deadlines and pauses count
// by it. In a field, 0 is none.
type Time int64

// Add returns the time so much later.
func (t Time) Add(d time.Duration) Time { return t + Time(d.Milliseconds()) }

// Sub returns how long after another time it is.
func (t Time) Sub(other Time) time.Duration { return time.Duration(t-other) * time.Millisecond }

// Workload is one object of a kind of the framework.
type Workload struct {
	ID   WorkloadID
	Kind string
	Name string
	// Generation grows with each change of the specification.
	Generation uint64
	// GenerationSince is when that came to be.
	GenerationSince Time
	// TemplateID names the content of its task template: equal content, equal id.
	TemplateID uint64
	// GoodGeneration was last declared good, and GoodTemplateID names its template; 0: none.
	GoodGeneration, GoodTemplateID uint64
	// QuarantinedGeneration must not be tried; 0: none.
	QuarantinedGeneration uint64
}

// AgentState is whether an agent can be counted on. In a state that came after this SDK, its tasks
// are as their rows say.
type AgentState uint32

// The states of an agent.
const (
	AgentReady       AgentState = iota // tasks may go there
	AgentDraining                      // offered no more; its tasks are to move off
	AgentUnreachable                   // its tasks may still run, until they are declared lost
	AgentGone                          // it will not come back
)

// Agent is a machine that runs tasks. It is valid as long as the [Seat] that it comes from.
type Agent struct {
	ID    AgentID
	State AgentState
	// StateSince is since when it is in that state.
	StateSince Time
	// Deadline is when the kernel ends what is left there of a drain.
	Deadline Time
	// FreeCPUs is in thousandths; FreeMemory and FreeDisk are in bytes.
	FreeCPUs, FreeMemory, FreeDisk uint64

	others map[string]*tables.ResourceColumns
	row    int
}

// Resource returns how much it gives and how much is free of anything but cpus, memory and disk,
// such as gpus, in thousandths of one.
func (a Agent) Resource(name string) (total, free uint64) {
	if other := a.others[name]; other != nil {
		return other.Total[a.row], other.Free[a.row]
	}
	return 0, 0
}

// IsReachable reports whether what is said of its tasks is how they are now.
func (a Agent) IsReachable() bool { return a.State.isReachable() }

func (s AgentState) isReachable() bool { return s != AgentUnreachable && s != AgentGone }

// Endpoint is where a task can be reached at one of its ports.
type Endpoint struct {
	Task TaskID
	// Address is that of its agent, as other machines know it.
	Address string
	// Name and Port are "" and 0 where the task has no ports.
	Name string
	Port int
}

// Operation is what was refused. Of one that is not listed, the reason tells.
type Operation uint32

// The operations that can be refused.
const (
	OpLaunch Operation = iota + 1
	OpKill
	OpForget
	OpSay
	OpDeclareGood
	OpQuarantine
	OpNote
	OpDemand
	OpWrite
	OpReply
	OpSend
)

// RefusalCode is why something was refused. Of one that is not listed, the reason tells.
type RefusalCode uint32

// The causes of a refusal.
const (
	RefusedNotOffered  RefusalCode = iota + 1 // not what its offer is for, or one too many
	RefusedUnknown                            // it names nothing of this seat
	RefusedOver                               // the workload was removed, or the task has ended
	RefusedQuarantined                        // the generation is quarantined
	RefusedNoPlace                            // the agent cannot take the task now
	RefusedOverLimit                          // a namespace would have more than its limit
	RefusedBeyond                             // more than may be, or of no right form
)

// Refusal is an operation of the last turn that was not carried out, and neither was what had to
// become true together with it.
type Refusal struct {
	Operation Operation
	Code      RefusalCode
	// Reason is for people.
	Reason string
	// Workload and Task are what it was about, where it was about one.
	Workload WorkloadID
	Task     TaskID
	// Slot is that of a launch.
	Slot int
}
