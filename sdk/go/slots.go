package kelson

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// failing is from which try in a row on a slot counts as failing.
const failing = 3

// Rolling says how a new version is rolled out. It may be a field of a [Spec].
type Rolling struct {
	// MaxUnavailable is how many tasks may be away meanwhile; at least 1 where there is no surge.
	MaxUnavailable Amount `json:"maxUnavailable" default:"0" doc:"How many tasks may be away."`
	// MaxSurge is how many new tasks may run beside those that they replace. None do where tasks
	// have volumes, or ask for a port by its number.
	MaxSurge Amount `json:"maxSurge" default:"0" doc:"How many new tasks may run beside old ones."`
	// MinHealthyTime is how long a new task must be healthy to count.
	MinHealthyTime time.Duration `json:"minHealthyTime" default:"5s" doc:"Until a new task counts."`
}

var defaultRolling = Rolling{MinHealthyTime: 5 * time.Second}

// Slots keeps a task running in each of some slots: it restarts with pauses, rolls new versions
// out, moves tasks off agents that are drained, and says how that goes.
type Slots struct {
	// Count wants the slots 0 to Count-1, on whichever agents.
	Count int
	// PerAgent wants a slot on each agent that suits the workload instead; its [Kind] must say
	// PerAgent too. The slot has the agent's number, where that is a million at the most.
	PerAgent bool
	// Backoff is the pauses before a slot is tried again; nil: from 1s by 1.15 up to 5m.
	Backoff *Backoff
	// Rolling is the pace of a rollout; nil: one by one, each healthy for 5s. A version that does
	// not work stops it, with as many tasks away as may be.
	Rolling *Rolling
}

// slot is one that is wanted, and what it holds.
type slot struct {
	start
	// fresh is a task that is as it should be, and stale one that is to be replaced.
	fresh, stale taskRow
	// lastTry is the youngest task that has ended, where it ran the version that is wanted.
	lastTry taskRow
	// isOpen tells whether anything is done about it now.
	isOpen                                       bool
	isEnding, isProved, isStaleWorking, hasTasks bool
	// isBlocked tells whether the successor of its stale task cannot be placed.
	isBlocked bool
}

// isAway reports whether it counts against what may be away. A slot that never had room does not.
func (s *slot) isAway() bool { return s.hasTasks && !s.isProved && !s.isStaleWorking }

func (s *slot) isLooping() bool {
	return s.lastTry.isThere() && s.lastTry.Attempts() >= failing && !isForgiven(s.lastTry, 0)
}

// KeepGuarded is another name for [Slots.Keep].
func (s Slots) KeepGuarded(work *Work) { s.Keep(work) }

// Keep does what is to be done now, ends the tasks of all other slots, and says the status; only in
// Tend. Each of its operations stands alone: one that is refused holds up no other.
// A working task is kept while its successor cannot be placed.
func (s Slots) Keep(work *Work) {
	work.mustTend("Keep")
	s.Backoff, s.Rolling = cmp.Or(s.Backoff, &defaultBackoff), cmp.Or(s.Rolling, &defaultRolling)
	group := work.group
	work.group = 0
	wanted, tasks := s.wanted(work), work.record.tasks
	work.Spend(max(len(wanted)-len(tasks), 0))
	before := func(slot int) (taken []int) {
		n := 0
		for n < len(tasks) && work.task(tasks[n]).slot() < slot {
			n++
		}
		taken, tasks = tasks[:n], tasks[n:]
		return taken
	}
	open := make([]*slot, 0, len(wanted))
	// They count as away: it may be the new version that has cut their agents off.
	var silent []int
	for i := range wanted {
		one := &wanted[i]
		if unwanted := before(one.slot); len(unwanted) > 0 {
			work.clear(unwanted, KillScaledDown)
		}
		own := before(one.slot + 1)
		if one.isOpen {
			s.weed(one, own, work)
			open = append(open, one)
			continue
		}
		if work.isCutOff(own) {
			silent = append(silent, one.slot)
		}
	}
	work.clear(tasks, KillScaledDown)
	waiting := work.start(s.roll(open, len(wanted), len(silent), work), StartOptions{})
	work.Say(s.status(open, len(wanted), silent, len(waiting), work))
	work.group = group
}

// isCutOff reports whether the youngest new task of a slot is lost or cannot be reached.
func (w *Work) isCutOff(rows []int) bool {
	for _, row := range slices.Backward(rows) {
		if task := w.task(row); task.TemplateID() == w.TemplateID {
			return task.State() == TaskLost || task.IsLive() && !w.isReachable(task)
		}
	}
	return false
}

func (w *Work) isReachable(task taskRow) bool { return w.turn.cluster.stateOf(task).isReachable() }

// isRestarted reports whether a live task has been restarted in place.
func (w *Work) isRestarted(task taskRow) bool { return task.isThere() && w.EndOf(task.id()) != "" }

// wanted returns the slots in order.
func (s Slots) wanted(work *Work) []slot {
	if !s.PerAgent {
		wanted := make([]slot, min(max(s.Count, 0), lastSlot+1))
		for i := range wanted {
			wanted[i].slot, wanted[i].isOpen = i, true
		}
		return wanted
	}
	if !work.turn.framework.Kinds[work.record.kind].PerAgent {
		panic("PerAgent Slots require a PerAgent Kind, or new agents would be missed")
	}
	agents := work.SuitableAgents()
	own, taken := map[AgentID]int{}, map[int]bool{}
	if len(agents) > 0 && agents[len(agents)-1].Agent > lastSlot {
		for slot, agent := range work.Volumes() {
			own[agent], taken[slot] = max(own[agent], slot), true
		}
		for _, task := range work.Tasks() {
			own[task.Agent], taken[task.Slot] = task.Slot, true
		}
		for _, suitable := range agents {
			taken[int(suitable.Agent)] = true
		}
	}
	wanted, free := make([]slot, 0, len(agents)), lastSlot
	for _, suitable := range agents {
		number, ok := int(suitable.Agent), true
		if number > lastSlot {
			number, ok = own[suitable.Agent]
		}
		for ; !ok && free >= 0; free-- {
			number, ok = free, !taken[free]
		}
		if ok {
			one := slot{start: start{number, suitable.Agent}, isOpen: suitable.IsOpen}
			wanted = append(wanted, one)
		}
	}
	slices.SortStableFunc(wanted, func(a, b slot) int { return a.slot - b.slot })
	return wanted
}

// weed notes what a slot holds, ends what no slot may hold, and forgets what nobody needs to see.
func (s Slots) weed(one *slot, tasks []int, work *Work) {
	one.hasTasks = len(tasks) > 0
	canMove := one.agent == 0 && !work.Template.HasVolumes
	var ended taskRow
	for i := len(tasks) - 1; i >= 0; i-- {
		task := work.task(tasks[i])
		if task.HasEnded() {
			if !ended.isThere() {
				ended = task
			} else {
				work.Forget(task.id())
			}
			continue
		}
		isDraining := work.turn.cluster.stateOf(task) == AgentDraining
		hasToGo := canMove && (task.Deadline() != 0 || isDraining)
		held := &one.stale
		if task.TemplateID() == work.TemplateID && !hasToGo {
			held = &one.fresh
		}
		switch {
		case !task.IsLive():
			one.isEnding = true
		case task.Health() == CheckUnhealthy && work.isReachable(task):
			work.Kill(task.id(), KillUnhealthy)
			one.isEnding = true
		case held.isThere():
			// The one that works stays, and otherwise the younger.
			goes := task
			if task.IsWorking() && !held.IsWorking() {
				goes, *held = *held, task
			}
			work.Kill(goes.id(), KillReplaced)
			one.isEnding = true
		default:
			*held = task
		}
	}
	works := func(task taskRow) bool { return task.IsWorking() && work.isReachable(task) }
	one.isProved = one.fresh.isThere() && works(one.fresh) &&
		work.HasPassed(s.Rolling.MinHealthyTime, one.fresh.HealthySince())
	one.isStaleWorking = one.stale.isThere() && works(one.stale)
	mayCrashAgain := one.isProved && ended.isThere() &&
		one.fresh.Attempts() > failing && ended.HealthySince() != 0 &&
		int64(ended.StateSince()-ended.HealthySince()) >= s.Rolling.MinHealthyTime.Milliseconds() &&
		!work.HasPassed(time.Minute, one.fresh.HealthySince())
	if ended.isThere() && one.isProved && !mayCrashAgain {
		work.Forget(ended.id())
	} else if ended.isThere() && ended.TemplateID() == work.TemplateID {
		one.lastTry = ended
	}
	if one.fresh.isThere() && one.fresh.Attempts() > failing && work.isRestarted(one.fresh) &&
		(!works(one.fresh) || !work.HasPassed(time.Minute, one.fresh.HealthySince())) {
		one.lastTry = one.fresh
	}
}

// roll ends the tasks that may be replaced now, and returns the slots that are to start one.
func (s Slots) roll(open []*slot, all, silent int, work *Work) (starts []start) {
	away, surge := s.Rolling.MaxUnavailable.FloorOf(all), s.Rolling.MaxSurge.CeilOf(all)
	if work.Template.HasVolumes || work.Template.HasFixedPort {
		surge = 0
	}
	if surge == 0 {
		away = max(away, 1)
	}
	away, surge = away-silent, surge-silent
	for _, one := range open {
		if one.isAway() {
			away--
		}
		hasFresh, hasStale := one.fresh.isThere(), one.stale.isThere()
		if hasFresh && hasStale || one.isEnding && (hasFresh || hasStale) {
			surge--
		}
	}
	var fitOf func(taskRow) int
	var isPending bool
	mayStop := func(one *slot) bool {
		if fitOf == nil {
			fitOf = work.successors(s.PerAgent)
			isPending = slices.ContainsFunc(open, func(it *slot) bool {
				return it.isAway() && !it.fresh.isThere() && !work.isRestarted(it.stale)
			})
		}
		fit := fitOf(one.stale)
		if one.isBlocked = fit == fitsNowhere; one.isBlocked {
			work.WakeAt((work.Now()/retryBlocked + 1) * retryBlocked)
		}
		isAllowed := fit == fitsAlways || fit == fitsAlone && !isPending
		isPending = isPending || isAllowed
		return isAllowed
	}
	// A task that restarts in place is not given up for a version that has yet to work.
	isOnTrial := func(it *slot) bool {
		return !it.isProved && (it.fresh.isThere() || it.lastTry.isThere())
	}
	take := func(left *int) bool {
		*left--
		return *left >= 0
	}
	for _, one := range open {
		isEmpty, isDue := !one.fresh.isThere() && !one.isEnding, false
		switch {
		case !one.stale.isThere():
			isDue = isEmpty
		case !work.isReachable(one.stale):
		case one.isAway() && work.isRestarted(one.stale) &&
			(slices.ContainsFunc(open, isOnTrial) || !mayStop(one)):
			isDue = isEmpty && take(&surge)
		case one.isProved || !one.isStaleWorking || isEmpty && away > 0 && mayStop(one) && take(&away):
			work.Kill(one.stale.id(), KillReplaced)
		default:
			isDue = isEmpty && take(&surge)
		}
		if isDue && one.lastTry.isThere() {
			isDue = work.HasPassed(0, s.Backoff.retryAt(one.lastTry, s.Rolling.MinHealthyTime))
		}
		if isDue {
			starts = append(starts, one.start)
		}
	}
	return starts
}

func (s Slots) status(open []*slot, all int, silent []int, waiting int, work *Work) Status {
	var proved, stale int
	var failed taskRow
	var blocked *slot
	// Its first is the slot that a rollout waits for.
	away := silent
	for _, one := range open {
		if len(away) == 0 && one.isAway() {
			away = []int{one.slot}
		}
		if one.stale.isThere() {
			stale++
		}
		if one.isProved {
			proved++
		}
		if one.isBlocked && blocked == nil {
			blocked = one
		}
		if !failed.isThere() && one.isLooping() {
			failed = one.lastTry
		}
	}
	message := fmt.Sprintf("%d of %d tasks are healthy", proved, len(open))
	if stale > 0 {
		message += fmt.Sprintf(", %d to be replaced", stale)
		if len(away) > 0 {
			message += fmt.Sprintf(" once %s.%d is healthy", work.Name, away[0])
		}
	}
	if waiting > 0 {
		message += fmt.Sprintf(", %d waiting for %s", waiting, work.Template.Shape)
	}
	if others := all - len(open); others > 0 {
		message += fmt.Sprintf("; unreachable or draining agents skipped: %d", others)
	}
	switch {
	case failed.isThere():
		what, times := "failed", failed.Attempts()
		if failed.IsLive() {
			times--
		}
		if failed.State() == TaskFinished {
			what = "ended"
		}
		message += fmt.Sprintf("; %s.%d has %s %d times in a row: %s",
			work.Name, failed.slot(), what, times, work.EndOf(failed.id()))
		return Status{Degraded, RolloutProgressing, "CrashLoop", message}
	case blocked != nil:
		message += fmt.Sprintf("; %s.%d keeps running: no capacity for a successor of %s",
			work.Name, blocked.slot, work.Template.Shape)
		return Status{Degraded, RolloutProgressing, "Unplaceable", message}
	case waiting > 0:
		return Status{Progressing, RolloutProgressing, "Waiting", message}
	case proved < len(open) || stale > 0:
		return Status{Progressing, RolloutProgressing, "Starting", message}
	case len(open) == 0 && all > 0:
		return Status{Progressing, RolloutProgressing, "NoAgent", message}
	case len(open) == 0 && s.PerAgent:
		return Status{Healthy, RolloutComplete, "NoAgent", "no agent is eligible"}
	}
	return Status{Healthy, RolloutComplete, "", message}
}
