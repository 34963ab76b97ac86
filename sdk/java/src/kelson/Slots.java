package kelson;

import java.util.ArrayList;
import java.util.List;
import kelson.generated.Tables;

/**
 * Keeps one task running in each slot, with restarts, drains, status and rollouts of one slot at a
 * time. A working task stops only if its successor can be placed.
 *
 * <p>It requests the steps that the host plans in {@code tables.slot-plan}.
 */
public final class Slots {
    private static final long MIN_HEALTHY = 5000;
    /** A bit of the plan's options. */
    private static final int HAS_VOLUMES = 8;
    /** The action of a plan that is not a {@link Task.Stop}. */
    private static final int FORGET = 4;

    private Slots() {}

    /** Reconciles slots 0 to {@code count - 1}, and reports and returns the status. */
    public static Status keep(Work work, int count) {
        int group = work.group;
        work.group = 0;
        int options = work.template.hasVolumes() ? HAS_VOLUMES : 0;
        var plan = Tables.slotPlan(work.id(), count, options, 0, 0, MIN_HEALTHY,
            Task.FIRST_BACKOFF, Task.BACKOFF_FACTOR, Task.MAX_BACKOFF);
        var row = Tables.slotStatus(work.id(), apply(work, plan), work.template.shape());
        Status status = new Status(Status.Health.values()[row.health()[0]],
            Status.Rollout.values()[row.rollout()[0]], row.reason()[0], row.message()[0]);
        work.report(status);
        work.group = group;
        return status;
    }

    /** Requests the steps as far as the turn's budget allows. Returns how many slots wait. */
    private static int apply(Work work, Tables.SlotPlanColumns plan) {
        work.spend(plan.fuel()[0]);
        Task.Stop[] reasons = Task.Stop.values();
        for (int i = 0; i < plan.task().length; i++) {
            Task task = work.task(plan.task()[i]);
            int action = plan.action()[i];
            if (!(action == FORGET ? work.forget(task) : work.kill(task, reasons[action]))) break;
        }
        for (long at : plan.wakeAt()) work.wakeAt(at);
        List<Integer> starts = new ArrayList<>(plan.slot().length);
        for (int slot : plan.slot()) starts.add(slot);
        return work.start(starts);
    }
}
