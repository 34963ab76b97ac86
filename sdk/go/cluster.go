package kelson

import (
	"slices"

	"github.com/kelson/kelson/sdk/go/internal/generated/tables"
)

// The arguments of tables.Pages.
const (
	tableWorkloads = iota
	tableTasks
	tableAgents
	tableOffers
	tableRefusals
	tableCalls
	tableMessages
)

// cluster holds the tables of the seat, and keeps them up to date from turn to turn. Of a row it
// looks only at what says whom it concerns.
type cluster struct {
	// kinds are the names of the framework's kinds.
	kinds     []string
	workloads map[WorkloadID]*record
	versions  workloadTable
	// named has the workloads that were not removed, as far as a verb has needed them.
	named      map[fullName]*record
	isAllNamed bool
	tasks      taskTable
	agents     agentTable
	// unready has the few agents that are not ready.
	unready map[AgentID]AgentState
}

type fullName struct {
	kind int
	name string
}

// record is all that is known of one workload.
type record struct {
	id WorkloadID
	// fullName has no name until somebody has asked for it.
	fullName
	// row is its place in versions; 0: it was removed.
	row int
	// tasks are rows, by slot and then by age.
	tasks []int
	// added and hasLost are what is not in order yet, while tables are read.
	added   []int
	hasLost bool
	isNamed bool
	// hasNoForm tells that no version which counts forms has kept something of it.
	hasNoForm bool
	// spec and template are those of specGeneration.
	spec           Spec
	template       Template
	specGeneration uint64
	memo           memo
}

func (r *record) isGone() bool { return r.row == 0 }

func newCluster(kinds []string) cluster {
	return cluster{
		kinds:     kinds,
		workloads: map[WorkloadID]*record{},
		named:     map[fullName]*record{},
		tasks:     taskTable{rowOf: map[TaskID]int{}},
		agents: agentTable{
			rowOf:  map[AgentID]int{},
			others: map[string]*tables.ResourceColumns{},
		},
		unready: map[AgentID]AgentState{},
	}
}

// record returns that of a workload. One without a row counts as removed.
func (c *cluster) record(id WorkloadID) *record {
	r := c.workloads[id]
	if r == nil {
		r = &record{id: id}
		c.workloads[id] = r
	}
	return r
}

// remove notes that a workload was removed; its name may be another's already.
func (c *cluster) remove(r *record) {
	if r.isGone() {
		return
	}
	c.versions.release(r.row)
	r.row = 0
	if c.named[r.fullName] == r {
		delete(c.named, r.fullName)
	}
}

// readName reports whether the kernel still knows the workload.
func (r *record) readName() bool {
	name, isKnown := tables.WorkloadName(uint64(r.id)).Get()
	if isKnown {
		r.name = name
	}
	return isKnown
}

// nameAll completes named, and returns how many names it has read.
func (c *cluster) nameAll() (count int) {
	if c.isAllNamed {
		return 0
	}
	for _, r := range c.workloads {
		if !r.isNamed && !r.isGone() && r.readName() {
			c.named[r.fullName], r.isNamed = r, true
			count++
		}
	}
	c.isAllNamed = true
	return count
}

// decode makes the row of a workload.
func (c *cluster) decode(r *record, into *Workload) {
	if into.ID = r.id; r.isGone() {
		return
	}
	if r.name == "" {
		r.readName()
	}
	if r.kind < len(c.kinds) {
		into.Kind = c.kinds[r.kind]
	}
	v, row := &c.versions, r.row
	into.Name, into.TemplateID = r.name, v.TemplateId[row]
	into.Generation, into.GenerationSince = v.Generation[row], Time(v.GenerationSince[row])
	into.GoodGeneration, into.GoodTemplateID = v.GoodGeneration[row], v.GoodTemplateId[row]
	into.QuarantinedGeneration = v.QuarantinedGeneration[row]
}

// read takes in the rows of this call, and returns the workloads that they concern, in no order.
func (c *cluster) read() []WorkloadID {
	agents := c.readAgents()
	changed := c.readWorkloads()
	changed = append(changed, c.readTasks()...)
	if len(agents) == 0 {
		return changed
	}
	for id, r := range c.workloads {
		for _, row := range r.tasks {
			if agents[AgentID(c.tasks.Agent[row])] {
				changed = append(changed, id)
				break
			}
		}
	}
	c.dropAgents()
	return changed
}

// dropAgents drops those that are gone and that no task names. That takes a look at each task, so
// it waits until they are half of all.
func (c *cluster) dropAgents() {
	if 2*len(c.unready) < len(c.agents.rowOf) {
		return
	}
	gone := map[AgentID]bool{}
	for id, state := range c.unready {
		if state == AgentGone {
			gone[id] = true
		}
	}
	if 2*len(gone) < len(c.agents.rowOf) {
		return
	}
	for _, row := range c.tasks.rowOf {
		delete(gone, AgentID(c.tasks.Agent[row]))
	}
	for id := range gone {
		c.agents.release(c.agents.rowOf[id])
		delete(c.agents.rowOf, id)
		delete(c.unready, id)
	}
}

// readAgents returns the agents that are in another state than before.
func (c *cluster) readAgents() map[AgentID]bool {
	changed, t := map[AgentID]bool{}, &c.agents
	for number := range tables.Pages(tableAgents) {
		page := tables.Agents(number)
		rows := make([]int, len(page.Agent))
		for i := range rows {
			id, state := AgentID(page.Agent[i]), AgentState(page.AgentState[i])
			if rows[i] = t.rowOf[id]; rows[i] == 0 {
				rows[i] = t.take()
				t.rowOf[id] = rows[i]
			}
			if c.unready[id] == state {
				continue
			}
			changed[id], c.unready[id] = true, state
			if state == AgentReady {
				delete(c.unready, id)
			}
		}
		t.put(&page, number, rows)
	}
	return changed
}

func (c *cluster) readWorkloads() (changed []WorkloadID) {
	for number := range tables.Pages(tableWorkloads) {
		page := tables.Workloads(number)
		rows := make([]int, len(page.Id))
		for i, id := range page.Id {
			r := c.record(WorkloadID(id))
			if page.WorkloadFlags[i]&1 != 0 {
				c.remove(r)
			} else if r.isGone() {
				r.row, r.kind = c.versions.take(), int(page.Kind[i])
				r.isNamed, c.isAllNamed = false, false
			}
			changed, rows[i] = append(changed, r.id), r.row
		}
		c.versions.put(&page, rows)
	}
	return changed
}

func (c *cluster) readTasks() (changed []WorkloadID) {
	t := &c.tasks
	var gone []TaskID
	for number := range tables.Pages(tableTasks) {
		page := tables.Tasks(number)
		rows, known := make([]int, len(page.Id)), len(t.rowOf)
		for i := range rows {
			id, workload := TaskID(page.Id[i]), WorkloadID(page.Workload[i])
			if page.TaskFlags[i]&flagGone != 0 {
				// It may have no more than its id.
				gone = append(gone, id)
				continue
			}
			if rows[i] = t.rowOf[id]; rows[i] == 0 {
				r, row := c.record(workload), t.take()
				rows[i], t.rowOf[id], r.added = row, row, append(r.added, row)
			}
			if changed == nil || changed[len(changed)-1] != workload {
				changed = append(changed, workload)
			}
		}
		if len(t.rowOf) > known {
			t.putNew(&page, rows)
		}
		t.put(&page, tables.TaskDeadlines(number), rows)
	}
	for _, id := range gone {
		if row := t.rowOf[id]; row != 0 {
			r := c.workloads[WorkloadID(t.Workload[row])]
			changed, r.hasLost, t.TaskFlags[row] = append(changed, r.id), true, flagGone
			delete(t.rowOf, id)
			t.release(row)
		}
	}
	for _, id := range changed {
		c.workloads[id].order(t)
	}
	return changed
}

// order merges the tasks that were added, moving each once, and drops those that are gone.
func (r *record) order(t *taskTable) {
	if added, end := r.added, len(r.tasks); added != nil {
		slices.SortFunc(added, t.compare)
		r.tasks, r.added = append(r.tasks, added...), nil
		for before := len(added) - 1; before >= 0; before-- {
			at, _ := slices.BinarySearchFunc(r.tasks[:end], added[before], t.compare)
			copy(r.tasks[at+before+1:], r.tasks[at:end])
			r.tasks[at+before], end = added[before], at
		}
	}
	if r.hasLost {
		isGone := func(row int) bool { return t.TaskFlags[row]&flagGone != 0 }
		r.tasks, r.hasLost = slices.DeleteFunc(r.tasks, isGone), false
	}
}
