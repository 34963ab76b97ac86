package kelson

import "time"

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

// TaskState is where a task stands. In a state that came after this SDK, it has not ended.
type TaskState uint32

// The states of a task.
const (
	TaskStaging  TaskState = iota // decided, not yet taken up by the agent
	TaskStarting                  // the agent starts the program
	TaskRunning                   // the program runs
	TaskStopping                  // asked to end; still there
	TaskFinished                  // ended by itself with status 0
	TaskFailed                    // ended by itself otherwise, or never started
	TaskKilled                    // ended because it was asked to
	TaskLost                      // nobody knows: its agent is gone
)

// Check is what the health check of a task says.
type Check uint32

// The answers of a health check.
const (
	CheckUnknown   Check = iota // no probe has succeeded, or failed for good
	CheckHealthy                // it works
	CheckUnhealthy              // too many probes in a row have failed
)

// Task is one running or ended unit of a workload.
type Task struct {
	// It has no pointers, so that the collector need not look at tasks however many there are.

	ID       TaskID
	Workload WorkloadID
	// Generation is the one that it runs, and TemplateID names the content of its template.
	Generation, TemplateID uint64
	Slot                   int
	Agent                  AgentID
	State                  TaskState
	// StateSince is since when it is in that state.
	StateSince Time
	// HealthySince is since when it is healthy without a break.
	HealthySince Time
	// Deadline is until when it is to move off: others of a higher priority need its room, and the
	// kernel ends it then; or it would stand better elsewhere, and stays.
	Deadline Time
	// ExitCode is -1 where there is none.
	ExitCode int
	// Attempts is how often its slot was tried in a row without a task that stayed healthy, this
	// one included.
	Attempts int
	Health   Check

	IsReady        bool // it may take traffic
	IsStopAsked    bool // it was asked to end
	IsEndedByHand  bool // a person ended it
	IsOutOfMemory  bool // its memory limit ended it
	IsAgentLost    bool // its agent was lost or drained, or it gave way: no fault of its own
	IsPortTaken    bool // it never ran because others had its ports
	IsMachineUnfit bool // it never ran because its machine could not start it

	isGone bool
}

// HasEnded reports whether it has ended for good.
func (t *Task) HasEnded() bool { return t.State >= TaskFinished && t.State <= TaskLost }

// IsLive reports whether it is there and was not asked to end.
func (t *Task) IsLive() bool { return !t.HasEnded() && t.State != TaskStopping && !t.IsStopAsked }

// IsWorking reports whether it runs, is healthy and may take traffic, as far as its agent has said.
func (t *Task) IsWorking() bool {
	return t.State == TaskRunning && t.IsReady && t.Health == CheckHealthy && t.HealthySince != 0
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

// Agent is a machine that runs tasks.
type Agent struct {
	ID    AgentID
	State AgentState
	// StateSince is since when it is in that state.
	StateSince Time
	// Deadline is when the kernel ends what is left there of a drain.
	Deadline Time
	// FreeCPUs is in thousandths; FreeMemory and FreeDisk are in bytes.
	FreeCPUs, FreeMemory, FreeDisk uint64

	others []supply
}

// supply is how much an agent has of a resource that not all have.
type supply struct {
	name        string
	total, free uint64
}

// Resource returns how much it gives and how much is free of anything but cpus, memory and disk,
// such as gpus, in thousandths of one.
func (a Agent) Resource(name string) (total, free uint64) {
	for _, other := range a.others {
		if other.name == name {
			return other.total, other.free
		}
	}
	return 0, 0
}

// IsReachable reports whether what is said of its tasks is how they are now.
func (a Agent) IsReachable() bool { return a.State != AgentUnreachable && a.State != AgentGone }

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
