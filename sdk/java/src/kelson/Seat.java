package kelson;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.TreeSet;
import kelson.generated.Clock;
import kelson.generated.Outcome;
import kelson.generated.State;
import kelson.generated.Tables;

/**
 * Caches the tables and decides which workloads a turn tends.
 *
 * <p>Flow: workloads with offers go first, then those that changed, were refused or are due.
 * Guarantees: when a turn's budget runs out, the next turn continues after the last one tended.
 * Caveats: that position is not stored, so a new instance starts at the first workload.
 */
final class Seat {
    /** The arguments of {@code tables.pages}. */
    private static final int WORKLOADS = 0, TASKS = 1, AGENTS = 2, OFFERS = 3, REFUSALS = 4,
        CALLS = 5;
    private record Alarm(long at, long workload) implements Comparable<Alarm> {
        @Override
        public int compareTo(Alarm other) {
            return at != other.at ? Long.compare(at, other.at)
                : Long.compare(workload, other.workload);
        }
    }

    /** The fuel budget of a turn in task rows, and what a workload costs in the same unit. */
    private static final int ROWS = 4000;
    private static final int WORKLOAD_ROWS = 30;
    static final int FUEL_OF_A_ROW = 20_000;
    /** Kept free for one workload's status and state, and one launch's variables. */
    private static final int SPARE_BYTES = 12 << 10;
    private static final int SPARE_OPERATIONS = 2;

    final Framework framework;
    /** The states of agents that are not ready. */
    final Map<Integer, Integer> unready = new HashMap<>();
    long now;
    Object config;
    int rows;
    int group;
    int deletions;

    private final Map<Long, Work> workloads = new HashMap<>();
    /** Workloads by task ID. */
    private final Map<Long, Work> owners = new HashMap<>();
    private final TreeSet<Long> pending = new TreeSet<>();
    private final TreeSet<Alarm> alarms = new TreeSet<>();
    private final List<Long> lastTended = new ArrayList<>();
    private String configText;
    private boolean hasTakenTurn;
    private long position;

    Seat(Framework framework) {
        this.framework = framework;
    }

    private Work work(long id) {
        Work work = workloads.get(id);
        if (work == null) workloads.put(id, work = new Work(this, id));
        return work;
    }

    void readRows() {
        for (int page = 0; page < Tables.pages(WORKLOADS); page++) {
            Tables.WorkloadColumns w = Tables.workloads(page);
            for (int i = 0; i < w.id().length; i++) {
                boolean isRemoved = (w.workloadFlags()[i] & 1) != 0;
                work(w.id()[i])
                    .update(w.kind()[i], w.generation()[i], w.templateId()[i], isRemoved);
                pending.add(w.id()[i]);
            }
        }
        Work owner = null;
        for (int page = 0; page < Tables.pages(TASKS); page++) {
            Tables.TaskColumns t = Tables.tasks(page);
            long[] deadlines = Tables.taskDeadlines(page);
            for (int i = 0; i < t.id().length; i++) {
                boolean isGone = (t.taskFlags()[i] & 16) != 0;
                // A deleted row may have lost its workload column.
                Work known = isGone ? owners.remove(t.id()[i]) : null;
                if (isGone && known == null) continue;
                long workload = isGone ? known.id() : t.workload()[i];
                if (owner == null || owner.id() != workload) {
                    owner = work(workload);
                    pending.add(workload);
                }
                if (isGone) {
                    owner.put(t.id()[i], null);
                    continue;
                }
                owners.put(t.id()[i], owner);
                owner.put(t.id()[i], new Task(
                    t.id()[i], t.generation()[i], t.templateId()[i], t.slot()[i], t.agent()[i],
                    t.taskState()[i], t.health()[i], t.taskFlags()[i], t.stateSince()[i],
                    t.healthySince()[i], t.exitCode()[i], t.attempts()[i],
                    i < deadlines.length ? deadlines[i] : 0));
            }
        }
        readAgents();
    }

    private void readAgents() {
        TreeSet<Integer> changed = new TreeSet<>();
        for (int page = 0; page < Tables.pages(AGENTS); page++) {
            Tables.AgentColumns a = Tables.agents(page);
            for (int i = 0; i < a.agent().length; i++) {
                int agent = a.agent()[i];
                int state = a.agentState()[i] > 3 ? 0 : a.agentState()[i];
                Integer before = state == 0 ? unready.remove(agent) : unready.put(agent, state);
                if (state != (before == null ? 0 : before)) changed.add(agent);
            }
        }
        if (changed.isEmpty()) return;
        for (Work work : workloads.values()) {
            if (work.runsOn(changed)) pending.add(work.id());
        }
    }

    void turn() {
        now = Clock.now();
        rows = group = deletions = 0;
        readRows();
        if (!hasTakenTurn) findStateOwners();
        readConfig();
        if (Tables.pages(REFUSALS) > 0) {
            for (long id : lastTended) work(id).forgetStatus();
            pending.addAll(lastTended);
        }
        lastTended.clear();
        while (!alarms.isEmpty() && alarms.first().at() <= now) {
            pending.add(alarms.pollFirst().workload());
        }
        for (long call : Tables.pages(CALLS) > 0 ? Tables.calls(0).call() : new long[0]) {
            if (!hasRoom(0)) break;
            Outcome.reply(0, call, new Wire.Result(false, "this framework has no commands"));
        }
        tendAll(readOffers());
        syncDemand();
        hasTakenTurn = true;
        if (!pending.isEmpty()) Outcome.wakeAt(now);
        if (!alarms.isEmpty()) Outcome.wakeAt(alarms.first().at());
    }

    /** Finds the state of workloads that were deleted while no instance existed. */
    private void findStateOwners() {
        for (String[] keys = State.list("of/", ""); keys.length > 0;) {
            long id = 0;
            for (String key : keys) {
                id = Long.parseLong(key.substring(3, key.indexOf('/', 3)));
                pending.add(id);
            }
            // '0' sorts right after '/', which skips the workload's remaining keys.
            keys = State.list("of/", "of/" + id + "0");
        }
    }

    private void readConfig() {
        if (framework.configReader == null) return;
        String text = Tables.config();
        if (text.equals(configText)) return;
        configText = text;
        config = framework.configReader.apply(new Fields(Json.parse(text)));
        pending.addAll(workloads.keySet());
    }

    private Map<Long, List<Placement.Offer>> readOffers() {
        Map<Long, List<Placement.Offer>> offers = new TreeMap<>();
        for (int page = 0; page < Tables.pages(OFFERS); page++) {
            Tables.OfferColumns o = Tables.offers(page);
            Tables.OfferDemandColumns d = Tables.offerDemands(page);
            for (int i = 0; i < o.offer().length; i++) {
                offers.computeIfAbsent(d.workload()[i], id -> new ArrayList<>()).add(
                    new Placement.Offer(
                        o.offer()[i], o.key()[i], d.generation()[i], o.agent()[i], o.count()[i]));
            }
        }
        return offers;
    }

    private void tendAll(Map<Long, List<Placement.Offer>> offers) {
        pending.addAll(offers.keySet());
        for (var entry : offers.entrySet()) {
            if (!tend(entry.getKey(), entry.getValue())) return;
        }
        for (long start = position, at = start, lap = 0; lap < 2;) {
            Long id = pending.higher(at);
            if (id == null || (lap == 1 && id > start)) {
                lap++;
                at = 0;
                continue;
            }
            at = id;
            if (offers.containsKey(id)) continue;
            if (!tend(id, List.of())) return;
            position = id;
        }
        position = 0;
    }

    private boolean tend(long id, List<Placement.Offer> offers) {
        if (rows >= ROWS || !hasRoom(0)) return false;
        Work work = work(id);
        alarms.remove(new Alarm(work.alarm, id));
        rows += WORKLOAD_ROWS;
        if (work.tend(offers)) pending.remove(id);
        lastTended.add(id);
        if (work.alarm != 0) alarms.add(new Alarm(work.alarm, id));
        if (work.isOver()) workloads.remove(id);
        return true;
    }

    /** Whether one more operation with this many bytes fits, besides the reserve. */
    boolean hasRoom(int bytes) {
        return Outcome.operationsLeft() > SPARE_OPERATIONS
            && Outcome.bytesLeft() > SPARE_BYTES + bytes;
    }

    /** Replaces the demand of the workloads that this turn has tended. */
    private void syncDemand() {
        long[] ids = new long[lastTended.size()];
        for (int i = 0; i < ids.length; i++) ids[i] = lastTended.get(i);
        Outcome.syncDemand(ids);
    }
}
