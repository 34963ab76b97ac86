package kelson

import (
	"cmp"
	"slices"

	"github.com/kelson/kelson/sdk/go/internal/generated/outcome"
)

const (
	generationBits = 10
	// pinned marks the keys of demand that one agent alone will do for.
	pinned = 1 << 52
)

// demand is one row of it: offers are wanted for so many tasks.
type demand struct {
	key        uint64
	workload   WorkloadID
	generation uint64
	agent      AgentID
	count      uint32
	choices    uint32
	priority   int32
	// together is how many must start at once; 0: each starts when it has a place.
	together            uint32
	until               Time
	isPacked, isSparing bool
}

// compareDemand orders the rows of one workload.
func compareDemand(a, b demand) int {
	if a.generation != b.generation {
		return cmp.Compare(a.generation, b.generation)
	}
	return cmp.Compare(a.agent, b.agent)
}

// unsentDemand is how the demand of the seat differs from what the kernel holds.
type unsentDemand struct {
	// rows are in the order of their changes; one for no task ends that with its key.
	rows []demand
	// isStated tells whether the demand of the instance before was replaced.
	isStated bool
	// pinnedKeys is how many such keys were given out.
	pinnedKeys uint64
}

// follow notes what a workload wants otherwise than before, and gives keys to its rows.
func (u *unsentDemand) follow(before, after []demand) {
	end := func() {
		before[0].count = 0
		u.rows, before = append(u.rows, before[0]), before[1:]
	}
	for i := range after {
		row := &after[i]
		for len(before) > 0 && compareDemand(before[0], *row) < 0 {
			end()
		}
		var known demand
		switch {
		case len(before) > 0 && compareDemand(before[0], *row) == 0:
			known, before = before[0], before[1:]
			row.key = known.key
		case row.agent == 0:
			row.key = uint64(row.workload)<<generationBits | row.generation%(1<<generationBits)
		default:
			u.pinnedKeys++
			row.key = pinned | u.pinnedKeys
		}
		if known != *row {
			u.rows = append(u.rows, *row)
		}
	}
	for len(before) > 0 {
		end()
	}
}

// send states as much as the turn has room for, and reports whether something is left.
func (u *unsentDemand) send(out *wishes) bool {
	slices.SortStableFunc(u.rows, func(a, b demand) int { return cmp.Compare(a.key, b.key) })
	var now, later []demand
	for i, row := range u.rows {
		if i+1 < len(u.rows) && u.rows[i+1].key == row.key {
			// It has changed again since.
			continue
		}
		price := out.price(priceDemand, 0)
		if row.together > 0 {
			price += out.price(priceWrite, 0)
		}
		if price > out.left.bytes {
			later = u.rows[i:]
			break
		}
		out.left.bytes -= price
		now = append(now, row)
	}
	if !u.isStated {
		stateDemand(now, outcome.Demand)
	} else if len(now) > 0 {
		stateDemand(now, outcome.ChangeDemand)
	}
	u.rows, u.isStated = later, true
	return len(later) > 0
}

// stateDemand hands rows to outcome.Demand or outcome.ChangeDemand.
func stateDemand(rows []demand, say func(_, _, _ []uint64, _, _, _ []uint32, _ []int32)) {
	var key, workload, generation, agentKey, choicesKey, togetherKey, until, sparingKey []uint64
	var count, agent, choices, together []uint32
	var priority []int32
	placement := make([]uint32, len(rows))
	for i, row := range rows {
		key, workload = append(key, row.key), append(workload, uint64(row.workload))
		generation, count = append(generation, row.generation), append(count, row.count)
		priority = append(priority, row.priority)
		if row.isPacked {
			placement[i] = 1
		}
		if row.count == 0 {
			continue
		}
		if row.agent != 0 {
			agentKey, agent = append(agentKey, row.key), append(agent, uint32(row.agent))
		}
		if row.choices > 0 {
			choicesKey, choices = append(choicesKey, row.key), append(choices, row.choices)
		}
		if row.together > 0 {
			togetherKey, together = append(togetherKey, row.key), append(together, row.together)
			until = append(until, uint64(row.until))
		}
		if row.isSparing {
			sparingKey = append(sparingKey, row.key)
		}
	}
	if len(agentKey) > 0 {
		outcome.DemandAgent(agentKey, agent)
	}
	if len(choicesKey) > 0 {
		outcome.DemandChoices(choicesKey, choices)
	}
	if len(togetherKey) > 0 {
		outcome.DemandTogether(togetherKey, together, until)
	}
	if len(sparingKey) > 0 {
		outcome.DemandSparing(sparingKey)
	}
	say(key, workload, generation, make([]uint32, len(rows)), count, placement, priority)
}
