package kelson;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import kelson.generated.Tables;

/**
 * Keeps one task running in each slot, with restarts, drains, status and rollouts of one slot at a
 * time. A working task stops only if its successor can be placed.
 *
 * <p>The scenarios in {@code tests/languages/scenarios} hold every SDK to the same decisions.
 */
public final class Slots {
    private static final long MIN_HEALTHY = 5000;
    /** From this many consecutive attempts, a slot is in a crash loop. */
    private static final int FAILING = 3;
    /** Freed capacity triggers no turn, so a blocked replacement is checked at this interval. */
    private static final long RECHECK = 30_000;
    // Bits of suitable-flags.
    private static final int OPEN = 1;
    private static final int NO_FREE = 2;
    private static final int NO_IN_PLACE = 4;

    private static final class Slot {
        Task fresh;
        Task stale;
        Task lastTry;
        boolean hasTasks;
        boolean isEnding;
        boolean isProved;
        boolean isStaleWorking;

        boolean isUnavailable() {
            return hasTasks && !isProved && !isStaleWorking;
        }
    }

    private final Work work;
    private final Slot[] slots;
    private Task blocked;
    // The kernel's capacity estimate, read when a replacement needs it.
    private Map<Integer, Integer> agents;
    private Map<Integer, Integer> homes;
    private int withCapacity;

    private Slots(Work work, int count) {
        this.work = work;
        slots = new Slot[count];
    }

    /** Reconciles slots 0 to {@code count - 1}, and reports and returns the status. */
    public static Status keep(Work work, int count) {
        int group = work.group;
        work.group = 0;
        Slots all = new Slots(work, count);
        all.survey();
        Status status = all.status(all.roll());
        work.report(status);
        work.group = group;
        return status;
    }

    private void survey() {
        List<Task> tasks = work.tasks();
        int at = 0;
        for (int slot = 0; slot < slots.length; slot++) {
            int first = at;
            while (at < tasks.size() && tasks.get(at).slot() == slot) at++;
            slots[slot] = inspect(tasks, first, at);
        }
        for (; at < tasks.size(); at++) {
            Task task = tasks.get(at);
            if (task.hasEnded()) work.forget(task);
            else if (task.isLive()) work.kill(task, Task.Stop.SCALED_DOWN);
        }
    }

    private boolean works(Task task) {
        return task != null && task.isWorking() && work.isReachable(task.agent());
    }

    /** Classifies a slot's tasks, newest first, and removes unhealthy and duplicate ones. */
    private Slot inspect(List<Task> tasks, int first, int end) {
        Slot slot = new Slot();
        slot.hasTasks = end > first;
        Task ended = null;
        for (int i = end - 1; i >= first; i--) {
            Task task = tasks.get(i);
            if (task.hasEnded()) {
                if (ended == null) ended = task;
                else work.forget(task);
            } else if (!task.isLive()) {
                slot.isEnding = true;
            } else if (task.isUnhealthy() && work.isReachable(task.agent())) {
                work.kill(task, Task.Stop.UNHEALTHY);
                slot.isEnding = true;
            } else if (task.templateId() == work.templateId() && !mustMove(task)) {
                slot.fresh = keepOne(slot, slot.fresh, task);
            } else {
                slot.stale = keepOne(slot, slot.stale, task);
            }
        }
        Task fresh = slot.fresh;
        slot.isProved = works(fresh) && work.hasReached(fresh.healthySince() + MIN_HEALTHY);
        slot.isStaleWorking = works(slot.stale);
        if (fresh != null && fresh.attempts() > FAILING && isRestarted(fresh)
            && !(works(fresh) && work.hasReached(fresh.healthySince() + Task.STEADY))) {
            slot.lastTry = fresh;
            return slot;
        }
        if (ended == null) return slot;
        boolean mayCrashAgain = slot.isProved && fresh.attempts() > FAILING
            && ended.healthySince() != 0 && ended.stateSince() - ended.healthySince() >= MIN_HEALTHY
            && !work.hasReached(fresh.healthySince() + Task.STEADY);
        if (slot.isProved && !mayCrashAgain) work.forget(ended);
        else if (ended.templateId() == work.templateId()) slot.lastTry = ended;
        return slot;
    }

    /** Whether a live task has been restarted in place. */
    private boolean isRestarted(Task task) {
        return !work.endOf(task).isEmpty();
    }

    private boolean mustMove(Task task) {
        return !work.template.hasVolumes()
            && (task.deadline() != 0 || work.isDraining(task.agent()));
    }

    private Task keepOne(Slot slot, Task newer, Task older) {
        if (newer == null) return older;
        boolean prefersOlder = older.isWorking() && !newer.isWorking();
        work.kill(prefersOlder ? newer : older, Task.Stop.REPLACED);
        slot.isEnding = true;
        return prefersOlder ? older : newer;
    }

    /** Stops what may be replaced now and starts what is due. Returns how many slots wait. */
    private int roll() {
        boolean mayStopOne = true;
        for (Slot slot : slots) mayStopOne &= !slot.isUnavailable();
        // A task that restarts in place is not given up for a version that has yet to work.
        boolean isOnTrial = false;
        for (Slot it : slots) isOnTrial |= !it.isProved && (it.fresh != null || it.lastTry != null);
        List<Integer> starts = new ArrayList<>();
        for (int i = 0; i < slots.length; i++) {
            Slot slot = slots[i];
            boolean isEmpty = slot.fresh == null && !slot.isEnding;
            if (slot.stale == null) {
                if (!isEmpty) continue;
                if (slot.lastTry == null || work.hasReached(slot.lastTry.retryAt(MIN_HEALTHY))) {
                    starts.add(i);
                }
            } else if (!work.isReachable(slot.stale.agent())) {
                continue;
            } else if (slot.isUnavailable() && isRestarted(slot.stale)
                && (isOnTrial || !successorFits(slot.stale))) {
                continue;
            } else if (slot.isProved || !slot.isStaleWorking) {
                work.kill(slot.stale, Task.Stop.REPLACED);
            } else if (isEmpty && mayStopOne && successorFits(slot.stale)) {
                work.kill(slot.stale, Task.Stop.REPLACED);
                mayStopOne = false;
            }
        }
        if (blocked != null) work.wakeAt((work.now() / RECHECK + 1) * RECHECK);
        return work.start(starts);
    }

    private boolean successorFits(Task task) {
        if (agents == null) readCapacity();
        Integer home = homes.get(task.slot());
        int own = agents.getOrDefault(task.agent(), 0);
        boolean fits = (own & (OPEN | NO_IN_PLACE)) == OPEN
            && (home == null ? task.deadline() == 0 : home != 0);
        int others = withCapacity - ((own & (OPEN | NO_FREE)) == OPEN ? 1 : 0);
        fits |= home == null && others > 0;
        if (!fits && blocked == null) blocked = task;
        return fits;
    }

    private void readCapacity() {
        agents = new HashMap<>();
        homes = work.homes();
        for (int after = 0;;) {
            var rows = Tables.suitableAgents(work.id(), work.generation(), 0, after);
            if (rows.agent().length == 0) return;
            for (int i = 0; i < rows.agent().length; i++) {
                after = rows.agent()[i];
                agents.put(after, rows.suitableFlags()[i]);
                if ((rows.suitableFlags()[i] & (OPEN | NO_FREE)) == OPEN) withCapacity++;
            }
        }
    }

    private Status status(int waiting) {
        int proved = 0;
        int stale = 0;
        int unavailable = -1;
        Task failing = null;
        for (int i = slots.length - 1; i >= 0; i--) {
            Task last = slots[i].lastTry;
            if (slots[i].isProved) proved++;
            if (slots[i].stale != null) stale++;
            if (slots[i].isUnavailable()) unavailable = i;
            if (last != null && last.attempts() >= FAILING && !last.isExcused(0)) failing = last;
        }
        String prefix = work.name() + ".";
        String text = proved + " of " + slots.length + " tasks are healthy";
        if (stale > 0) text += ", " + stale + " to be replaced";
        if (stale > 0 && unavailable >= 0) text += " once " + prefix + unavailable + " is healthy";
        if (waiting > 0) text += ", " + waiting + " waiting for " + work.template.shape();
        if (failing != null) {
            return Status.degraded("CrashLoop", text + "; " + prefix + failing.slot() + " has "
                + (failing.hasSucceeded() ? "ended " : "failed ")
                + (failing.attempts() - (failing.isLive() ? 1 : 0))
                + " times in a row: " + work.endOf(failing));
        }
        if (blocked != null) {
            return Status.degraded("Unplaceable", text + "; " + prefix + blocked.slot()
                + " keeps running: no capacity for a successor of " + work.template.shape());
        }
        if (waiting > 0) return Status.progressing("Waiting", text);
        if (proved < slots.length || stale > 0) return Status.progressing("Starting", text);
        return Status.healthy(text);
    }
}
