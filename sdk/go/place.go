package kelson

import "container/heap"

// candidate is an offer that has room left.
type candidate struct {
	offer
	// load is how many tasks of the workload its agent has, and order its place among the offers.
	load, order int
}

// placer decides which offer each start takes: spread over the agents that have the fewest tasks of
// the workload, or packed on those that have the most. Which agents will do at all is settled by
// the offers. It is a heap, with the best at 0.
type placer struct {
	candidates []candidate
	isPacked   bool
}

func newPlacer(offers []offer, load map[AgentID]int, isPacked bool) *placer {
	p := &placer{isPacked: isPacked}
	for order, offer := range offers {
		if offer.count() > 0 {
			p.candidates = append(p.candidates, candidate{offer, load[offer.agent()], order})
		}
	}
	heap.Init(p)
	return p
}

// take uses a candidate for one task.
func (p *placer) take(i int) offer {
	taken := &p.candidates[i]
	offer := taken.offer
	taken.load++
	if offer.page.Count[offer.row]--; offer.count() == 0 {
		heap.Remove(p, i)
	} else {
		heap.Fix(p, i)
	}
	return offer
}

func (p *placer) Less(i, j int) bool {
	a, b := &p.candidates[i], &p.candidates[j]
	switch {
	case a.load != b.load:
		return a.load > b.load == p.isPacked
	case p.isPacked && a.count() != b.count():
		// Where most of the rest has room.
		return a.count() > b.count()
	}
	return a.order < b.order
}

func (p *placer) Len() int { return len(p.candidates) }

func (p *placer) Swap(i, j int) {
	p.candidates[i], p.candidates[j] = p.candidates[j], p.candidates[i]
}

func (p *placer) Push(c any) { p.candidates = append(p.candidates, c.(candidate)) }

func (p *placer) Pop() any {
	p.candidates = p.candidates[:len(p.candidates)-1]
	return nil
}
