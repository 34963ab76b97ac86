package kelson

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

// Task is a view of one running or ended unit of a workload: its fields say which, and each method
// reads a column when it is called. It is valid as long as the [Seat] that it comes from.
type Task struct {
	ID    TaskID
	Slot  int
	Agent AgentID
	taskRow
}

// taskRow is a place in the columns of tasks. Row 0 is no task.
type taskRow struct {
	table *taskTable
	row   int
}

func (t taskRow) isThere() bool        { return t.row != 0 }
func (t taskRow) id() TaskID           { return TaskID(t.table.Id[t.row]) }
func (t taskRow) agent() AgentID       { return AgentID(t.table.Agent[t.row]) }
func (t taskRow) has(flag uint32) bool { return t.table.TaskFlags[t.row]&flag != 0 }

// Workload returns whose it is.
func (t taskRow) Workload() WorkloadID { return WorkloadID(t.table.Workload[t.row]) }

// Generation returns the one that it runs.
func (t taskRow) Generation() uint64 { return t.table.Generation[t.row] }

// TemplateID returns what names the content of its template.
func (t taskRow) TemplateID() uint64 { return t.table.TemplateId[t.row] }

// State returns where it stands.
func (t taskRow) State() TaskState { return TaskState(t.table.TaskState[t.row]) }

// StateSince returns since when it is in that state.
func (t taskRow) StateSince() Time { return Time(t.table.StateSince[t.row]) }

// HealthySince returns since when it is healthy without a break; 0: it is not.
func (t taskRow) HealthySince() Time { return Time(t.table.HealthySince[t.row]) }

// Deadline returns until when it is to move off, or 0: others of a higher priority need its room,
// and the kernel ends it then; or it would stand better elsewhere, and stays.
func (t taskRow) Deadline() Time { return Time(t.table.deadline[t.row]) }

// ExitCode returns -1 where there is none.
func (t taskRow) ExitCode() int { return int(t.table.ExitCode[t.row]) }

// Attempts returns how often its slot was tried in a row without a task that stayed healthy, this
// one included.
func (t taskRow) Attempts() int { return int(t.table.Attempts[t.row]) }

// Health returns what its health check says.
func (t taskRow) Health() Check {
	if health := Check(t.table.Health[t.row]); health <= CheckUnhealthy {
		return health
	}
	return CheckUnknown
}

// IsReady reports whether it may take traffic.
func (t taskRow) IsReady() bool { return t.has(flagReady) }

// IsStopAsked reports whether it was asked to end.
func (t taskRow) IsStopAsked() bool { return t.has(flagStopAsked) }

// IsEndedByHand reports whether a person ended it.
func (t taskRow) IsEndedByHand() bool { return t.has(flagEndedByHand) }

// IsOutOfMemory reports whether its memory limit ended it.
func (t taskRow) IsOutOfMemory() bool { return t.has(flagOutOfMemory) }

// IsAgentLost reports whether its agent was lost or drained, or it gave way: no fault of its own.
func (t taskRow) IsAgentLost() bool { return t.has(flagAgentLost) }

// IsPortTaken reports whether it never ran because others had its ports.
func (t taskRow) IsPortTaken() bool { return t.has(flagPortTaken) }

// IsMachineUnfit reports whether it never ran because its machine could not start it.
func (t taskRow) IsMachineUnfit() bool { return t.has(flagMachineUnfit) }

// HasEnded reports whether it has ended for good.
func (t taskRow) HasEnded() bool { return t.State() >= TaskFinished && t.State() <= TaskLost }

// IsLive reports whether it is there and was not asked to end.
func (t taskRow) IsLive() bool {
	return (t.State() < TaskStopping || t.State() > TaskLost) && !t.IsStopAsked()
}

// IsWorking reports whether it runs, is healthy and may take traffic, as far as its agent has said.
func (t taskRow) IsWorking() bool {
	return t.State() == TaskRunning && t.IsReady() && t.Health() == CheckHealthy &&
		t.HealthySince() != 0
}
