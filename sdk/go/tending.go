package kelson

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"strconv"

	"github.com/kelson/kelson/sdk/go/internal/generated/clock"
	"github.com/kelson/kelson/sdk/go/internal/generated/outcome"
	"github.com/kelson/kelson/sdk/go/internal/generated/state"
	"github.com/kelson/kelson/sdk/go/internal/generated/tables"
)

const (
	// mostRows is how many slots and tasks one turn looks at; all else that takes fuel is counted
	// in them too. It is half of what the fuel is enough for. One larger workload is looked at
	// whole.
	mostRows        = 12_000
	rowsOfAWorkload = 40
	rowsOfASpec     = 100
	// bytesOfARow is how much JSON takes as much fuel as a look at one task.
	bytesOfARow = 15
	// placeKey is where the seat's state has the workload that was looked at last, while there was
	// no room for all that are due.
	placeKey = "place"
)

// The two clocks, as places among alarms.
const (
	byCluster = iota
	byWall
)

var errStateIsFull = errors.New(
	"the framework's state quota in this namespace is full: remove workloads")

// tending knows which workloads are to be looked at.
//
// Flow: a turn looks at workloads that were offered something, changed, were refused something, or
// are due by time. Where there is no room for all, those with offers come first, and the others go
// on in the next turn behind the one that was looked at last. Guarantees: a workload with nothing
// to do costs nothing, and none starves. Caveats: a restored instance says each status once more.
type tending struct {
	// pending are looked at in the next turn in any case; in no order, and some more than once.
	pending []WorkloadID
	// asked have asked for something in the last turn, which may have been refused.
	asked []WorkloadID
	// last was looked at last when there was no room for all.
	last WorkloadID
	// alarms are in order.
	alarms [2][]alarm
}

// alarm is when time alone changes something of a workload.
type alarm struct {
	at       int64
	workload WorkloadID
}

func compareAlarms(a, b alarm) int {
	return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.workload, b.workload))
}

// memo is what a workload has asked for when it was last looked at.
type memo struct {
	status Status
	// statusOf is the generation that the status is about; 0: there is no status.
	statusOf uint64
	alarms   [2]alarmTime
}

func (t *tending) stir(workloads ...WorkloadID) { t.pending = append(t.pending, workloads...) }

func (t *tending) restore(all []WorkloadID) {
	place, _ := state.Get(placeKey).Get()
	last, _ := strconv.ParseUint(string(place), 10, 64)
	t.last = WorkloadID(last)
	// Some may have been removed while there was no instance.
	t.pending = append(all, keptOwners()...)
}

// due returns the workloads to look at in order, and leaves nothing pending.
func (t *turn) due() []WorkloadID {
	due := t.tending.pending
	if len(t.tending.asked) > 0 && tables.Pages(tableRefusals) > 0 {
		due = append(due, t.tending.asked...)
	}
	t.tending.pending, t.tending.asked = nil, nil
	for by, alarms := range t.tending.alarms {
		now := int64(t.now)
		if by == byWall && len(alarms) > 0 {
			now = int64(clock.Wall())
		}
		for i := 0; i < len(alarms) && alarms[i].at <= now; i++ {
			due = append(due, alarms[i].workload)
		}
	}
	slices.Sort(due)
	return slices.Compact(due)
}

// canLook reports whether the turn has room for what is done about one more workload, beside so
// many bytes.
func (t *turn) canLook(reserve int) bool {
	out := t.out
	return t.rows < mostRows && out.hasRoom(t.words+reserve) && out.left.writes > out.spare &&
		(out.written == 0 || out.writable() >= t.words+reserve)
}

// tend looks at the workloads that are due, as far as the turn has room.
func (t *turn) tend() {
	offers := findOffers()
	due := slices.DeleteFunc(t.due(), func(id WorkloadID) bool { return offers[id] != nil })
	behind, _ := slices.BinarySearch(due, t.tending.last+1)
	queue := slices.Concat(slices.Sorted(maps.Keys(offers)), due[behind:], due[:behind])
	last, done := t.tending.last, 0
	for ; done < len(queue) && t.canLook(0); done++ {
		r := t.cluster.record(queue[done])
		if done > 0 && t.rows+len(r.tasks) > 2*mostRows {
			// A large one waits for a turn that has the fuel.
			break
		}
		if offers[r.id] == nil {
			last = r.id
		}
		t.lookAt(r, offers[r.id])
	}
	if done == len(queue) {
		last = 0
	}
	t.tending.stir(queue[done:]...)
	t.keepPlace(last)
	if len(t.tending.pending) > 0 {
		t.out.wakeAt(t.now)
	}
	for by, alarms := range t.tending.alarms {
		if len(alarms) > 0 {
			t.out.alarms[by].set(alarms[0].at)
		}
	}
}

// keepPlace keeps where the next turn goes on, for an instance that knows nothing else.
func (t *turn) keepPlace(last WorkloadID) {
	if last == t.tending.last {
		return
	}
	t.tending.last = last
	place := strconv.FormatUint(uint64(last), 10)
	t.out.countWrite(len(placeKey) + len(place))
	if last == 0 {
		state.Delete(0, placeKey)
	} else {
		state.Set(0, placeKey, []byte(place))
	}
}

func (t *turn) lookAt(r *record, offered []offerRun) {
	t.rows += rowsOfAWorkload + len(r.tasks)
	// A workload without tasks may have left without a last row.
	if !r.readName() {
		t.cluster.remove(r)
	}
	bytes := t.out.left.bytes
	work := t.newWork(r, Seat{turn: t, isTending: true})
	work.offered = offered
	if r.isGone() {
		work.clearAway()
	} else if err := work.tend(); err != nil {
		work.Say(Status{Degraded, RolloutPaused, "NotScheduled", err.Error()})
	}
	t.at = nil
	if work.isCut {
		t.tending.stir(r.id)
	}
	if t.out.left.bytes != bytes {
		t.tending.asked = append(t.tending.asked, r.id)
	}
	t.follow(r, work.memo)
	if r.isGone() && len(r.tasks) == 0 {
		delete(t.cluster.workloads, r.id)
	}
}

func (w *Work) tend() error {
	t := w.turn
	if err := t.readSpec(w.record); err != nil {
		return err
	}
	w.Template, w.group = w.record.template, t.out.newGroup()
	if hasWritten, err := w.migrate(w.record); err != nil {
		return err
	} else if hasWritten && !t.canLook(0) {
		w.isCut = true
		return nil
	}
	err := w.record.spec.Tend(w)
	if w.hasWritten && state.BytesLeft() == 0 {
		return errStateIsFull
	}
	return cmp.Or(w.fault, err)
}

// follow says what a workload wants otherwise than before.
func (t *turn) follow(r *record, after memo) {
	before := r.memo
	if after.statusOf == 0 {
		after.status, after.statusOf = before.status, before.statusOf
	} else if after.status != before.status || after.statusOf != before.statusOf {
		s, id, generation := after.status, uint64(r.id), after.statusOf
		t.out.count(priceStatus, len(s.Reason)+len(s.Message))
		t.out.others = append(t.out.others, func() {
			health, rollout := uint32(s.Health), uint32(s.Rollout)
			outcome.SetStatus(0, id, generation, health, rollout, s.Reason, s.Message)
		})
	}
	t.out.tended = append(t.out.tended, uint64(r.id))
	for by, alarms := range t.tending.alarms {
		was, is := before.alarms[by], after.alarms[by]
		if was.isSet && was != is {
			i, _ := slices.BinarySearchFunc(alarms, alarm{was.at, r.id}, compareAlarms)
			alarms = slices.Delete(alarms, i, i+1)
		}
		if is.isSet && was != is {
			i, _ := slices.BinarySearchFunc(alarms, alarm{is.at, r.id}, compareAlarms)
			alarms = slices.Insert(alarms, i, alarm{is.at, r.id})
		}
		t.tending.alarms[by] = alarms
	}
	r.memo = after
}
