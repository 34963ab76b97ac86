package kelson

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/kelson/kelson/sdk/go/internal/generated/outcome"
	"github.com/kelson/kelson/sdk/go/internal/generated/tables"
)

const (
	lastSlot    = 1_000_000
	mostChoices = 64
	// pinned marks the keys of demand that is pinned to one agent.
	pinned = 1 << 52
)

// The bits of the options of outcome.add-demand.
const (
	demandPack = 1 << iota
	demandSparing
)

// StartOptions says how tasks are started; a [Demand] builds them. Calls of one look for the same
// generation and agent wait as one, with the options of the first.
type StartOptions struct {
	// Generation is the one to start; 0: the newest.
	Generation uint64
	// Agent is the only one that will do; 0: any, or the one that has the slot's volumes.
	Agent AgentID
	// Env returns variables that go over those of the template: 32, of 4,096 bytes together.
	Env func(slot int) map[string]string
	// Takes returns how much a task takes of resources, where that is less than its template asks
	// for: bytes of "memory" and "disk", thousandths of "cpus" and all others.
	Takes func(slot int) map[string]uint64
	// Choices is on how many agents there is to be room to choose among, 64 at the most; 0: on no
	// more than the tasks need.
	Choices int
	// Choose returns the agent for a slot, of those that are offered and have room left, or 0 to
	// leave it waiting. Nil: they are spread or packed as the template says.
	Choose func(slot int, offers []Offer) AgentID
	// Together has the tasks start together or not at all; nil: each starts when it has a place.
	Together *Together
	// Sparing says that nobody is to give way to the tasks, whatever their priority.
	Sparing bool
	// Priority says who comes first within the seat: higher before lower.
	Priority int32
}

// Together is about tasks that are of no use in parts.
//
// They are launched in one turn, so the workload is Degraded where they are more than a turn holds:
// 2,000, and fewer with many variables or where the Framework allows few operations. Slots whose
// volumes are on different agents start together on each of them, not across them, and
// a slot for whose volumes no agent will do now holds up no other.
type Together struct {
	// Min is how many must have a place at once; 0, or more than there are: all.
	Min int
	// Until is up to when the kernel may hold room back for them; 0: not at all. It must stay the
	// same from look to look, or they lose their place in the queue.
	Until Time
}

// Offer is room for so many tasks on one agent, in this turn.
type Offer struct {
	Agent AgentID
	Count int
}

// offerPage has no OfferColumns until tasks are to start from one of its rows.
type offerPage struct {
	number uint32
	tables.OfferColumns
	tables.OfferDemandColumns
}

// offer is a row of a page of this turn. Its count goes down as it is taken.
type offer struct {
	page *offerPage
	row  int
}

func (o offer) id() uint32         { return o.page.Offer[o.row] }
func (o offer) agent() AgentID     { return AgentID(o.page.Agent[o.row]) }
func (o offer) count() int         { return int(o.page.Count[o.row]) }
func (o offer) generation() uint64 { return o.page.Generation[o.row] }

// purpose is the row of a workload's demand that an offer answers.
type purpose struct {
	generation uint64
	// only is its agent where that one alone will do.
	only AgentID
}

func (o offer) purpose() purpose {
	if o.page.Key[o.row]&pinned != 0 {
		return purpose{o.generation(), o.agent()}
	}
	return purpose{o.generation(), 0}
}

func (o offer) compare(other purpose) int {
	own := o.purpose()
	if own.generation != other.generation {
		return cmp.Compare(own.generation, other.generation)
	}
	return cmp.Compare(own.only, other.only)
}

// offerRun is rows of a page that lie side by side and are for one workload.
type offerRun struct {
	page     *offerPage
	from, to int
}

// findOffers returns where those of each workload are.
func findOffers() map[WorkloadID][]offerRun {
	all := map[WorkloadID][]offerRun{}
	for number := range tables.Pages(tableOffers) {
		meant := tables.OfferDemands(number)
		page, ids := &offerPage{number: number, OfferDemandColumns: meant}, meant.Workload
		for from, to := 0, 0; from < len(ids); from = to {
			id := WorkloadID(ids[from])
			for to < len(ids) && WorkloadID(ids[to]) == id {
				to++
			}
			all[id] = append(all[id], offerRun{page, from, to})
		}
	}
	return all
}

// offersOf returns views, with those for one row of demand side by side. An offer is taken for what
// it is, whichever instance has asked for it.
func offersOf(runs []offerRun) (offers []offer) {
	for _, run := range runs {
		if run.page.Offer == nil {
			run.page.OfferColumns = tables.Offers(run.page.number)
		}
		offers = slices.Grow(offers, run.to-run.from)
		for row := run.from; row < run.to; row++ {
			offers = append(offers, offer{run.page, row})
		}
	}
	slices.SortStableFunc(offers, func(a, b offer) int { return a.compare(b.purpose()) })
	return offers
}

// start is a slot that wants a task now, and the only agent that will do.
type start struct {
	slot  int
	agent AgentID
}

// Start has a task started in each of these slots, the most urgent first; only in Tend. It launches
// where room is offered, asks for room for the others, and returns the slots that still wait.
//
// Slots go from 0 to 1,000,000, and nobody looks whether one has a task already. A slot that is not
// named again in the next look waits no more. options may be nil.
func (w *Work) Start(slots []int, options *StartOptions) (waiting []int) {
	w.mustTend("Start")
	if options == nil {
		options = &StartOptions{}
	}
	starts := make([]start, len(slots))
	for i, slot := range slots {
		if slot < 0 || slot > lastSlot {
			panic(fmt.Sprintf("slot %d is outside the range 0 to %d", slot, lastSlot))
		}
		starts[i] = start{slot, options.Agent}
	}
	w.Spend(len(slots) / 10)
	return w.start(starts, *options)
}

func (w *Work) start(starts []start, options StartOptions) (waiting []int) {
	options.Generation = cmp.Or(options.Generation, w.Generation)
	if len(starts) > 0 && (w.Template.HasVolumes || options.Generation != w.Generation) {
		homes, possible := w.volumes(options.Generation), starts[:0]
		for _, one := range starts {
			home, hasHome := homes[one.slot]
			if hasHome && (home == 0 || one.agent != 0 && one.agent != home) {
				waiting = append(waiting, one.slot)
			} else {
				possible = append(possible, start{one.slot, cmp.Or(one.agent, home)})
			}
		}
		starts = possible
	}
	slices.SortStableFunc(starts, func(a, b start) int { return cmp.Compare(a.agent, b.agent) })
	for len(starts) > 0 {
		agent, slots := starts[0].agent, []int(nil)
		for ; len(starts) > 0 && starts[0].agent == agent; starts = starts[1:] {
			slots = append(slots, starts[0].slot)
		}
		waiting = append(waiting, w.startOn(agent, slots, &options)...)
	}
	return waiting
}

// startOn launches what it can on one agent or any, and asks for room for the rest.
func (w *Work) startOn(agent AgentID, slots []int, options *StartOptions) (waiting []int) {
	// gang are the launches that must all be made, or none.
	var gang []launch
	if together := options.Together; together != nil {
		least := len(slots)
		if together.Min > 0 {
			least = min(least, together.Min)
		}
		for _, slot := range slots[:least] {
			gang = append(gang, w.newLaunch(slot, options))
		}
		if all := w.wishes().all; !w.fits(gang, all) {
			w.fault = fmt.Errorf("a gang of %d tasks exceeds the limits of one turn: "+
				"%d operations and %d bytes", least, min(all.operations, mostOperations), all.bytes)
			return slots
		}
	}
	waiting = slots
	if p := w.placerFor(options.Generation, agent); p != nil {
		waiting = w.launchAll(p, slots, gang, options)
	}
	if len(waiting) > 0 {
		w.addDemand(agent, len(waiting), len(gang), options)
	}
	return waiting
}

// addDemand requests offers for count tasks, of which gang must start together.
func (w *Work) addDemand(agent AgentID, count, gang int, options *StartOptions) {
	var until Time
	if options.Together != nil {
		until = max(options.Together.Until, 0)
	}
	bits := bitIf(demandPack, w.Template.IsPacked) | bitIf(demandSparing, options.Sparing)
	choices := min(max(options.Choices, 0), mostChoices)
	outcome.AddDemand(uint64(w.ID), options.Generation, 0, []uint32{uint32(agent)},
		[]uint32{uint32(count)}, bits, options.Priority, uint32(choices), uint32(gang), uint64(until))
}

// placerFor returns nil where nothing is offered.
func (w *Work) placerFor(generation uint64, agent AgentID) *placer {
	if w.offered != nil {
		w.offers, w.offered = offersOf(w.offered), nil
	}
	meant := purpose{generation, agent}
	i, ok := slices.BinarySearchFunc(w.offers, meant, offer.compare)
	if !ok {
		return nil
	}
	end := i + 1
	for end < len(w.offers) && w.offers[end].purpose() == meant {
		end++
	}
	var load map[AgentID]int
	// Where one agent alone will do, it does not matter what others have.
	if agent == 0 {
		load = map[AgentID]int{}
		for _, row := range w.record.tasks {
			if task := w.task(row); task.IsLive() {
				load[task.agent()]++
			}
		}
	}
	return newPlacer(w.offers[i:end], load, w.Template.IsPacked)
}

// launchAll launches slots as far as offers and the turn have room, and returns the others. The
// first of them are the gang.
func (w *Work) launchAll(p *placer, slots []int, gang []launch, options *StartOptions) []int {
	if len(gang) > 0 {
		if w.isCut = w.isCut || !w.fits(gang, w.wishes().left); w.isCut {
			return slots
		}
		for i := range gang {
			at := w.choose(p, gang[i].slot, options)
			if at < 0 {
				return slots
			}
			gang[i].offer = p.take(at)
		}
		for _, one := range gang {
			w.launch(one)
		}
	}
	var waiting []int
	for slots = slots[len(gang):]; len(slots) > 0 && p.Len() > 0; slots = slots[1:] {
		at := w.choose(p, slots[0], options)
		if at < 0 {
			waiting = append(waiting, slots[0])
			continue
		}
		one := w.newLaunch(slots[0], options)
		if !w.hasRoom(one.bytes) {
			break
		}
		one.offer = p.take(at)
		w.launch(one)
	}
	return append(waiting, slots...)
}

// choose returns the candidate that a slot takes, or -1.
func (w *Work) choose(p *placer, slot int, options *StartOptions) int {
	if p.Len() == 0 {
		return -1
	}
	if options.Choose == nil {
		return 0
	}
	w.Spend(1 + p.Len()/4)
	offers := make([]Offer, p.Len())
	for i, c := range p.candidates {
		offers[i] = Offer{c.agent(), c.count()}
	}
	slices.SortFunc(offers, func(a, b Offer) int { return cmp.Compare(a.Agent, b.Agent) })
	agent := options.Choose(slot, offers)
	return slices.IndexFunc(p.candidates, func(c candidate) bool { return c.agent() == agent })
}

// launch is one task to start.
type launch struct {
	slot  int
	env   map[string]string
	takes map[string]uint64
	// bytes is what env and takes count in a turn.
	bytes int
	offer offer
}

func (w *Work) newLaunch(slot int, options *StartOptions) launch {
	one, out := launch{slot: slot}, w.wishes()
	if options.Env != nil {
		one.env = maps.Clone(options.Env(slot))
	}
	if options.Takes != nil {
		one.takes = maps.Clone(options.Takes(slot))
	}
	for name, value := range one.env {
		one.bytes += out.price(priceWrite, len(name)+len(value))
	}
	for name := range one.takes {
		one.bytes += out.price(priceWrite, len(name))
	}
	w.Spend(len(one.env) + len(one.takes))
	return one
}

// fits reports whether a gang leaves enough of an allowance for a note, a status and what is kept.
func (w *Work) fits(gang []launch, in allowance) bool {
	bytes := w.turn.words
	for _, one := range gang {
		bytes += w.wishes().price(priceLaunch, one.bytes)
	}
	return len(gang) <= min(in.operations-2, mostOperations) && bytes <= in.bytes
}

func (w *Work) launch(one launch) {
	out := w.wishes()
	out.count(priceLaunch, one.bytes)
	l, v, s := &out.launches, &out.variables, &out.sizes
	row := uint32(len(l.offer))
	l.group, l.workload = append(l.group, w.group), append(l.workload, uint64(w.ID))
	l.generation, l.template = append(l.generation, one.offer.generation()), append(l.template, 0)
	l.slot, l.offer = append(l.slot, uint32(one.slot)), append(l.offer, one.offer.id())
	if one.bytes == 0 {
		return
	}
	for _, name := range slices.Sorted(maps.Keys(one.env)) {
		v.row, v.name = append(v.row, row), append(v.name, name)
		v.value = append(v.value, one.env[name])
	}
	for _, name := range slices.Sorted(maps.Keys(one.takes)) {
		s.row, s.name = append(s.row, row), append(s.name, name)
		s.amount = append(s.amount, one.takes[name])
	}
}
