package kelson;

import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.IntFunction;
import kelson.generated.Outcome;
import kelson.generated.State;
import kelson.generated.Tables;

/**
 * One workload, during {@link Spec#tend}. Its operations and state writes commit atomically, except
 * those of {@link Slots}. A false result means that the turn is full: {@code tend} runs again.
 */
public final class Work {
    Template template;
    long alarm;
    int group;

    private final Seat seat;
    private final long id;
    private final Map<Long, Task> tasks = new HashMap<>();
    private List<Task> sorted;
    private List<Placement.Offer> offers;
    private Spec spec;
    private Status status;
    private Status reported;
    private String name;
    private int kind;
    private long generation;
    private long templateId;
    private boolean isRemoved = true;
    private boolean isCut;

    Work(Seat seat, long id) {
        this.seat = seat;
        this.id = id;
    }

    public long id() { return id; }

    public String name() { return name; }

    public long generation() { return generation; }

    /** The content ID of the current template, to compare with {@link Task#templateId}. */
    public long templateId() { return templateId; }

    /** Cluster time in ms. */
    public long now() { return seat.now; }

    public <T> T config(Class<T> type) { return type.cast(seat.config); }

    /** The workload's tasks, by slot and then oldest first. */
    public List<Task> tasks() {
        if (sorted == null) {
            List<Task> all = new ArrayList<>(tasks.values());
            all.sort((a, b) ->
                a.slot() != b.slot() ? a.slot() - b.slot() : Long.compare(a.id(), b.id()));
            sorted = Collections.unmodifiableList(all);
        }
        return sorted;
    }

    public boolean isReachable(int agent) {
        return seat.unready.isEmpty() || seat.unready.getOrDefault(agent, 0) < 2;
    }

    public boolean isDraining(int agent) {
        return !seat.unready.isEmpty() && seat.unready.getOrDefault(agent, 0) == 1;
    }

    /** Describes how a task terminated. */
    public String endOf(Task task) {
        String end = Tables.taskEnd(task.id());
        return end == null ? "" : end;
    }

    /** Starts a task in each slot as capacity allows, and returns how many slots still wait. */
    public int start(List<Integer> slots) {
        return start(slots, null);
    }

    /** The same, with environment variables for each slot. */
    public int start(List<Integer> slots, IntFunction<Map<String, String>> variables) {
        seat.rows += slots.size() / 4;
        return slots.isEmpty() ? 0 : Placement.start(this, offers, slots, variables);
    }

    public boolean kill(Task task, Task.Stop reason) {
        if (!hasRoom(0)) return false;
        Outcome.kill(new int[] {group}, new long[] {task.id()}, new int[] {reason.ordinal()});
        return true;
    }

    /** Deletes the record of a terminated task. */
    public boolean forget(Task task) {
        if (!hasRoom(0)) return false;
        Outcome.forget(new int[] {group}, new long[] {task.id()});
        return true;
    }

    /** Emits an event that users see. */
    public boolean note(String text) {
        if (!hasRoom(text.length())) return false;
        Outcome.note(id, text);
        return true;
    }

    public void report(Status next) {
        status = next;
    }

    /** Has {@code tend} called at a cluster time. Each call of {@code tend} starts without one. */
    public void wakeAt(long at) {
        if (alarm == 0 || at < alarm) alarm = Math.max(1, at);
    }

    /** Whether a cluster time has come. If not, {@code tend} is called when it does. */
    public boolean hasReached(long at) {
        if (at > seat.now) wakeAt(at);
        return at <= seat.now;
    }

    /** Returns a stored value, or null. State is deleted with its workload. */
    public String get(String key) {
        byte[] value = State.get(keyOf(key));
        seat.rows += 1 + (value == null ? 0 : value.length / 25);
        return value == null ? null : Wire.fromUtf8(value);
    }

    /** Stores a value, or deletes it if null. One call of {@code tend} can rely on 4 KiB. */
    public void set(String key, String value) {
        String before = get(key);
        if (value == null ? before == null : value.equals(before)) return;
        if (value == null) State.delete(group, keyOf(key));
        else State.set(group, keyOf(key), Wire.utf8(value));
    }

    private String keyOf(String key) {
        return "of/" + id + "/" + key;
    }

    /** The agents of slots that have volumes; 0 if none is eligible. */
    Map<Integer, Integer> homes() {
        Map<Integer, Integer> homes = new HashMap<>();
        for (int page = 0; template.hasVolumes(); page++) {
            Tables.VolumeColumns rows = Tables.volumes(id, generation, 0, page);
            if (rows.slot().length == 0) break;
            for (int i = 0; i < rows.slot().length; i++) homes.put(rows.slot()[i], rows.agent()[i]);
        }
        return homes;
    }

    /** Once one operation did not fit, none does, so that their order holds. */
    boolean hasRoom(int bytes) {
        isCut = isCut || !seat.hasRoom(bytes);
        seat.rows++;
        return !isCut;
    }

    void update(int newKind, long newGeneration, long newTemplateId, boolean isGone) {
        // An autoscaled count changes within a generation.
        if (newGeneration != generation || seat.framework.hasAutoscaling()) spec = null;
        kind = newKind;
        generation = newGeneration;
        templateId = newTemplateId;
        isRemoved = isGone;
        forgetStatus();
    }

    void forgetStatus() {
        reported = null;
    }

    /** Counts fuel towards the turn's budget. */
    void spend(long fuel) {
        seat.rows += (int) (fuel / Seat.FUEL_OF_A_ROW);
    }

    Task task(long taskId) {
        return tasks.get(taskId);
    }

    void put(long taskId, Task task) {
        if (task == null) tasks.remove(taskId);
        else tasks.put(taskId, task);
        sorted = null;
    }

    boolean runsOn(Set<Integer> agents) {
        for (Task task : tasks.values()) {
            if (agents.contains(task.agent())) return true;
        }
        return false;
    }

    boolean isOver() {
        return isRemoved && tasks.isEmpty() && !isCut;
    }

    /** Returns whether everything fitted into the turn. */
    boolean tend(List<Placement.Offer> offered) {
        offers = offered;
        alarm = 0;
        status = null;
        isCut = false;
        seat.rows += tasks.size();
        name = Tables.workloadName(id);
        isRemoved |= name == null;
        group = isRemoved ? 0 : ++seat.group;
        if (isRemoved) cleanUp();
        else if (readSpec()) spec.tend(this);
        if (status != null && !status.equals(reported)) {
            Outcome.setStatus(0, id, generation, status.health().ordinal(),
                status.rollout().ordinal(), status.reason(), status.message());
            reported = status;
        }
        offers = null;
        return !isCut;
    }

    /** The kernel hides the specification of an isolated workload. */
    private boolean readSpec() {
        if (spec != null) return true;
        String text = Tables.workloadSpec(id, generation);
        if (text == null) {
            report(Status.failed("NotScheduled", "its specification is missing"));
            return false;
        }
        seat.rows += text.length() / 25;
        Object whole = Json.parse(text);
        template = Template.of(whole);
        spec = seat.framework.kinds.get(kind).reader().apply(new Fields(whole));
        return true;
    }

    private void cleanUp() {
        for (Task task : tasks()) {
            if (task.hasEnded()) forget(task);
            else if (task.isLive()) kill(task, Task.Stop.REMOVED);
        }
        String[] keys = State.list(keyOf(""), "");
        // State writes have their own count, with the same limit as operations.
        for (int i = 0; i < keys.length && seat.deletions < Outcome.operationsLeft(); i++) {
            if (!hasRoom(keys[i].length())) break;
            State.delete(0, keys[i]);
            seat.deletions++;
        }
        isCut |= keys.length > 0;
    }
}
