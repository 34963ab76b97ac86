package kelson

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/kelson/kelson/sdk/go/internal/generated/tables"
)

// cluster holds the rows of the seat, and keeps them up to date from turn to turn.
type cluster struct {
	// kinds are the names of the framework's kinds.
	kinds     []string
	workloads map[WorkloadID]*record
	// named has the workloads that were not removed.
	named map[fullName]*record
	// places tells where each task stands: the row of one that is gone may have only its id.
	places map[TaskID]place
	agents map[AgentID]Agent
	// unready has the few agents that are not ready, which are asked for at each task.
	unready map[AgentID]AgentState
}

type fullName struct{ kind, name string }

type place struct {
	workload WorkloadID
	slot     int
}

// record is all that is known of one workload.
type record struct {
	Workload
	kind   int
	isGone bool
	// tasks are by slot and then by age.
	tasks []Task
	// added and hasLost are what is not in order yet, while tables are read.
	added   []Task
	hasLost bool
	// spec and template are those of specGeneration.
	spec           Spec
	template       Template
	specGeneration uint64
	memo           memo
}

func newCluster(kinds []string) cluster {
	return cluster{
		kinds:     kinds,
		workloads: map[WorkloadID]*record{},
		named:     map[fullName]*record{},
		places:    map[TaskID]place{},
		agents:    map[AgentID]Agent{},
		unready:   map[AgentID]AgentState{},
	}
}

// record returns that of a workload. One without a row counts as removed.
func (c *cluster) record(id WorkloadID) *record {
	r := c.workloads[id]
	if r == nil {
		r = &record{Workload: Workload{ID: id}, isGone: true}
		c.workloads[id] = r
	}
	return r
}

// remove notes that a workload was removed; its name may be another's already.
func (c *cluster) remove(r *record) {
	r.isGone = true
	if name := (fullName{r.Kind, r.Name}); c.named[name] == r {
		delete(c.named, name)
	}
}

func (c *cluster) isReachable(agent AgentID) bool {
	return Agent{State: c.unready[agent]}.IsReachable()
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
		for i := range r.tasks {
			if agents[r.tasks[i].Agent] {
				changed = append(changed, id)
				break
			}
		}
	}
	return changed
}

// readAgents returns the agents that are in another state than before.
func (c *cluster) readAgents() map[AgentID]bool {
	changed := map[AgentID]bool{}
	for page := uint32(0); ; page++ {
		rows := tables.Agents(page)
		if len(rows.Agent) == 0 {
			return changed
		}
		others := make([][]supply, len(rows.Agent))
		for at, name := range tables.ResourceNames() {
			amounts := tables.AgentResource(page, uint32(at))
			for i, total := range amounts.Total {
				if total > 0 {
					others[i] = append(others[i], supply{name, total, amounts.Free[i]})
				}
			}
		}
		for i, number := range rows.Agent {
			id, state := AgentID(number), AgentState(rows.AgentState[i])
			c.agents[id] = Agent{
				ID:         id,
				State:      state,
				StateSince: Time(rows.AgentSince[i]),
				Deadline:   Time(rows.AgentDeadline[i]),
				FreeCPUs:   rows.FreeCpus[i],
				FreeMemory: rows.FreeMemory[i],
				FreeDisk:   rows.FreeDisk[i],
				others:     others[i],
			}
			if c.unready[id] == state {
				continue
			}
			changed[id], c.unready[id] = true, state
			if state == AgentReady {
				delete(c.unready, id)
			}
		}
	}
}

func (c *cluster) readWorkloads() (changed []WorkloadID) {
	for page := uint32(0); ; page++ {
		rows := tables.Workloads(page)
		if len(rows.Id) == 0 {
			return changed
		}
		for i, id := range rows.Id {
			r := c.record(WorkloadID(id))
			changed = append(changed, r.ID)
			if rows.WorkloadFlags[i]&1 != 0 {
				c.remove(r)
				continue
			}
			if r.isGone {
				r.isGone, r.kind = false, int(rows.Kind[i])
				if r.kind < len(c.kinds) {
					r.Kind = c.kinds[r.kind]
				}
				var ok bool
				if r.Name, ok = tables.WorkloadName(id).Get(); !ok {
					r.Name = fmt.Sprint("wkl_", id)
				}
				c.named[fullName{r.Kind, r.Name}] = r
			}
			r.Generation, r.GenerationSince = rows.Generation[i], Time(rows.GenerationSince[i])
			r.TemplateID = rows.TemplateId[i]
			r.QuarantinedGeneration = rows.QuarantinedGeneration[i]
			r.GoodGeneration, r.GoodTemplateID = rows.GoodGeneration[i], rows.GoodTemplateId[i]
		}
	}
}

func (c *cluster) readTasks() (changed []WorkloadID) {
	for page := uint32(0); ; page++ {
		rows := tables.Tasks(page)
		if len(rows.Id) == 0 {
			break
		}
		deadlines := tables.TaskDeadlines(page)
		for i := range rows.Id {
			task := taskOf(&rows, i)
			if i < len(deadlines) {
				task.Deadline = Time(deadlines[i])
			}
			if id := c.put(task); id != 0 && (changed == nil || changed[len(changed)-1] != id) {
				changed = append(changed, id)
			}
		}
	}
	for _, id := range changed {
		c.workloads[id].order()
	}
	return changed
}

func taskOf(rows *tables.TaskColumns, i int) Task {
	flags, health := rows.TaskFlags[i], Check(rows.Health[i])
	if health > CheckUnhealthy {
		health = CheckUnknown
	}
	return Task{
		ID:             TaskID(rows.Id[i]),
		Workload:       WorkloadID(rows.Workload[i]),
		Generation:     rows.Generation[i],
		TemplateID:     rows.TemplateId[i],
		Slot:           int(rows.Slot[i]),
		Agent:          AgentID(rows.Agent[i]),
		State:          TaskState(rows.TaskState[i]),
		StateSince:     Time(rows.StateSince[i]),
		HealthySince:   Time(rows.HealthySince[i]),
		ExitCode:       int(rows.ExitCode[i]),
		Attempts:       int(rows.Attempts[i]),
		Health:         health,
		IsReady:        flags&1 != 0,
		IsStopAsked:    flags&2 != 0,
		IsEndedByHand:  flags&4 != 0,
		IsOutOfMemory:  flags&8 != 0,
		isGone:         flags&16 != 0,
		IsAgentLost:    flags&32 != 0,
		IsPortTaken:    flags&64 != 0,
		IsMachineUnfit: flags&128 != 0,
	}
}

// put takes the row of a task, and returns whose it is; 0: it was gone already.
func (c *cluster) put(task Task) WorkloadID {
	at, isKnown := c.places[task.ID]
	if !isKnown {
		if task.isGone {
			return 0
		}
		c.places[task.ID] = place{task.Workload, task.Slot}
		r := c.record(task.Workload)
		r.added = append(r.added, task)
		return r.ID
	}
	r := c.workloads[at.workload]
	i := search(r.tasks, at.slot, task.ID)
	if i == len(r.tasks) || r.tasks[i].ID != task.ID {
		// It was added in this very call.
		r.order()
		i = search(r.tasks, at.slot, task.ID)
	}
	if task.isGone {
		r.tasks[i].isGone, r.hasLost = true, true
		delete(c.places, task.ID)
	} else {
		r.tasks[i] = task
	}
	return r.ID
}

// search returns where a task stands, or would. slices.BinarySearchFunc would copy each task that
// it looks at, at several times the fuel.
func search(tasks []Task, slot int, id TaskID) int {
	low, high := 0, len(tasks)
	for low < high {
		middle := (low + high) / 2
		if task := &tasks[middle]; task.Slot < slot || task.Slot == slot && task.ID < id {
			low = middle + 1
		} else {
			high = middle
		}
	}
	return low
}

// order drops the tasks that are gone and merges those that were added, moving each task once.
func (r *record) order() {
	if r.hasLost {
		r.tasks = slices.DeleteFunc(r.tasks, func(task Task) bool { return task.isGone })
	}
	added, end := r.added, len(r.tasks)
	r.added, r.hasLost = nil, false
	sorted := make([]int, len(added))
	for i := range sorted {
		sorted[i] = i
	}
	slices.SortFunc(sorted, func(a, b int) int {
		if bySlot := added[a].Slot - added[b].Slot; bySlot != 0 {
			return bySlot
		}
		return cmp.Compare(added[a].ID, added[b].ID)
	})
	r.tasks = append(r.tasks, added...)
	for before, i := range slices.Backward(sorted) {
		at := search(r.tasks[:end], added[i].Slot, added[i].ID)
		copy(r.tasks[at+before+1:], r.tasks[at:end])
		r.tasks[at+before], end = added[i], at
	}
}
