package kelson

// Demand is slots that want a task, and what constrains them beside their template's placement.
// Each method returns a copy with one more of the [StartOptions]; nothing is asked for until
// [Demand.Start].
//
//	waiting := work.Want(0, 1, 2).Together(3, deadline).Sparing().Start()
type Demand struct {
	work    *Work
	slots   []int
	options StartOptions
}

// Want begins a demand for a task in each of these slots, the most urgent first.
func (w *Work) Want(slots ...int) Demand { return Demand{work: w, slots: slots} }

// Start launches where room is offered, asks for room for the others, and returns the slots that
// still wait, as [Work.Start] does.
func (d Demand) Start() (waiting []int) { return d.work.Start(d.slots, &d.options) }

// Generation starts another one than the newest.
func (d Demand) Generation(generation uint64) Demand {
	d.options.Generation = generation
	return d
}

// On says that one agent alone will do.
func (d Demand) On(agent AgentID) Demand {
	d.options.Agent = agent
	return d
}

// Among asks for room on so many agents, 64 at the most. choose returns the one for a slot, or 0 to
// leave it waiting.
func (d Demand) Among(agents int, choose func(slot int, offers []Offer) AgentID) Demand {
	d.options.Choices, d.options.Choose = agents, choose
	return d
}

// Together has so many start at once or none, and room held back until then: see [Together].
func (d Demand) Together(least int, until Time) Demand {
	d.options.Together = &Together{least, until}
	return d
}

// Sparing says that nobody is to give way to the tasks, whatever their priority.
func (d Demand) Sparing() Demand {
	d.options.Sparing = true
	return d
}

// Priority says who comes first within the seat: higher before lower.
func (d Demand) Priority(priority int32) Demand {
	d.options.Priority = priority
	return d
}

// Env gives variables to each task. A [Giver] lets manifests name them.
func (d Demand) Env(of func(slot int) map[string]string) Demand {
	d.options.Env = of
	return d
}

// Takes has tasks take less than their template asks for: see [StartOptions.Takes].
func (d Demand) Takes(of func(slot int) map[string]uint64) Demand {
	d.options.Takes = of
	return d
}
