package kelson

import "github.com/kelson/kelson/sdk/go/internal/generated/tables"

// Tables stay the columns that they come as. A page is copied into them and let go, since one row
// that lives long would hold all of it. They have no pointers, so the collector passes them by.

// rowNumbers gives out the rows of one table, so that it is as long as the most that were there at
// once. Row 0 is nobody's: what is not to be kept of a page goes there.
type rowNumbers struct {
	last int
	free []int
}

func (n *rowNumbers) take() (row int) {
	if end := len(n.free) - 1; end >= 0 {
		row, n.free = n.free[end], n.free[:end]
		return row
	}
	n.last++
	return n.last
}

func (n *rowNumbers) release(row int) { n.free = append(n.free, row) }

// scatter copies a column of a page to its rows. One that is left out is all 0.
func scatter[T any](column *[]T, page []T, rows []int, last int) {
	if last >= len(*column) {
		longer := make([]T, last+last/4+8)
		copy(longer, *column)
		*column = longer
	}
	if len(page) < len(rows) {
		page = make([]T, len(rows))
	}
	into := *column
	for i, row := range rows {
		into[row] = page[i]
	}
}

// The bits of task-flags.
const (
	flagReady = 1 << iota
	flagStopAsked
	flagEndedByHand
	flagOutOfMemory
	flagGone
	flagAgentLost
	flagPortTaken
	flagMachineUnfit
)

type taskTable struct {
	rowNumbers
	tables.TaskColumns
	deadline []uint64
	rowOf    map[TaskID]int
}

// put takes what can change of a task.
func (t *taskTable) put(page *tables.TaskColumns, deadlines []uint64, rows []int) {
	scatter(&t.Generation, page.Generation, rows, t.last)
	scatter(&t.TemplateId, page.TemplateId, rows, t.last)
	scatter(&t.TaskState, page.TaskState, rows, t.last)
	scatter(&t.Health, page.Health, rows, t.last)
	scatter(&t.TaskFlags, page.TaskFlags, rows, t.last)
	scatter(&t.StateSince, page.StateSince, rows, t.last)
	scatter(&t.HealthySince, page.HealthySince, rows, t.last)
	scatter(&t.ExitCode, page.ExitCode, rows, t.last)
	scatter(&t.Attempts, page.Attempts, rows, t.last)
	scatter(&t.deadline, deadlines, rows, t.last)
}

// putNew takes the rest.
func (t *taskTable) putNew(page *tables.TaskColumns, rows []int) {
	scatter(&t.Id, page.Id, rows, t.last)
	scatter(&t.Workload, page.Workload, rows, t.last)
	scatter(&t.Slot, page.Slot, rows, t.last)
	scatter(&t.Agent, page.Agent, rows, t.last)
}

func (t *taskTable) view(row int) Task {
	return Task{TaskID(t.Id[row]), int(t.Slot[row]), AgentID(t.Agent[row]), taskRow{t, row}}
}

// compare orders rows by slot and then by age.
func (t *taskTable) compare(a, b int) int {
	if bySlot := int(t.Slot[a]) - int(t.Slot[b]); bySlot != 0 {
		return bySlot
	}
	return int(t.Id[a] - t.Id[b])
}

// place is whose a task is.
type place struct {
	workload WorkloadID
	slot     int
}

func (t *taskTable) placeOf(id TaskID) (_ place, isKnown bool) {
	if row := t.rowOf[id]; row != 0 {
		return place{WorkloadID(t.Workload[row]), int(t.Slot[row])}, true
	}
	return place{}, false
}

type workloadTable struct {
	rowNumbers
	tables.WorkloadColumns
}

func (t *workloadTable) put(page *tables.WorkloadColumns, rows []int) {
	scatter(&t.Generation, page.Generation, rows, t.last)
	scatter(&t.GenerationSince, page.GenerationSince, rows, t.last)
	scatter(&t.TemplateId, page.TemplateId, rows, t.last)
	scatter(&t.GoodGeneration, page.GoodGeneration, rows, t.last)
	scatter(&t.GoodTemplateId, page.GoodTemplateId, rows, t.last)
	scatter(&t.QuarantinedGeneration, page.QuarantinedGeneration, rows, t.last)
}

type agentTable struct {
	rowNumbers
	tables.AgentColumns
	// others are the resources that not all agents have.
	others map[string]*tables.ResourceColumns
	rowOf  map[AgentID]int
}

func (t *agentTable) put(page *tables.AgentColumns, number uint32, rows []int) {
	scatter(&t.AgentState, page.AgentState, rows, t.last)
	scatter(&t.AgentSince, page.AgentSince, rows, t.last)
	scatter(&t.AgentDeadline, page.AgentDeadline, rows, t.last)
	scatter(&t.FreeCpus, page.FreeCpus, rows, t.last)
	scatter(&t.FreeMemory, page.FreeMemory, rows, t.last)
	scatter(&t.FreeDisk, page.FreeDisk, rows, t.last)
	shown := map[string]tables.ResourceColumns{}
	for at, name := range tables.ResourceNames() {
		shown[name] = tables.AgentResource(number, uint32(at))
		if t.others[name] == nil {
			t.others[name] = &tables.ResourceColumns{}
		}
	}
	for name, other := range t.others {
		scatter(&other.Total, shown[name].Total, rows, t.last)
		scatter(&other.Free, shown[name].Free, rows, t.last)
	}
}

func (t *agentTable) view(id AgentID) Agent {
	row := t.rowOf[id]
	if row == 0 {
		return Agent{ID: id}
	}
	return Agent{
		ID:         id,
		State:      AgentState(t.AgentState[row]),
		StateSince: Time(t.AgentSince[row]),
		Deadline:   Time(t.AgentDeadline[row]),
		FreeCPUs:   t.FreeCpus[row],
		FreeMemory: t.FreeMemory[row],
		FreeDisk:   t.FreeDisk[row],
		others:     t.others,
		row:        row,
	}
}
