package kelson;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.PriorityQueue;
import java.util.TreeMap;
import java.util.function.IntFunction;
import kelson.generated.Outcome;

/** Turns slots that need a task into launches, and the remainder into demand. */
final class Placement {
    /** Capacity for {@code count} tasks, on an agent with {@code load} tasks of the workload. */
    static final class Offer {
        final int id;
        final long key;
        final long generation;
        final int agent;
        int count;
        int load;

        Offer(int id, long key, long generation, int agent, int count) {
            this.id = id;
            this.key = key;
            this.generation = generation;
            this.agent = agent;
            this.count = count;
        }
    }

    /** The first key of demand that is pinned to one agent. */
    private static final long PINNED = 1L << 52;
    /** A bit of the options of {@code outcome.add-demand}. */
    private static final int PACK = 1;

    private Placement() {}

    /** Returns the number of slots that still wait. */
    static int start(
            Work work, List<Offer> offers, List<Integer> slots,
            IntFunction<Map<String, String>> variables) {
        Map<Integer, Integer> homes = work.homes();
        Map<Integer, List<Integer>> byAgent = new TreeMap<>();
        if (homes.isEmpty()) {
            byAgent.put(0, slots);
        } else {
            for (int slot : slots) {
                Integer home = homes.get(slot);
                if (home != null && home == 0) continue;
                byAgent.computeIfAbsent(home == null ? 0 : home, it -> new ArrayList<>()).add(slot);
            }
        }
        // By the agent to which their demand is pinned, or 0.
        Map<Integer, List<Offer>> offersFor = new HashMap<>();
        Map<Integer, Integer> loads = new HashMap<>();
        for (Task task : offers.isEmpty() ? List.<Task>of() : work.tasks()) {
            if (task.isLive()) loads.merge(task.agent(), 1, (a, b) -> a + b);
        }
        for (Offer offer : offers) {
            if (offer.generation != work.generation() || offer.count == 0) continue;
            offer.load = loads.getOrDefault(offer.agent, 0);
            int only = offer.key >= PINNED ? offer.agent : 0;
            offersFor.computeIfAbsent(only, it -> new ArrayList<>()).add(offer);
        }
        int waiting = slots.size();
        for (var entry : byAgent.entrySet()) {
            int agent = entry.getKey();
            List<Offer> usable = offersFor.getOrDefault(agent, List.of());
            int launched = launch(work, usable, entry.getValue(), variables);
            int left = entry.getValue().size() - launched;
            waiting -= launched;
            if (left == 0) continue;
            Outcome.addDemand(work.id(), work.generation(), 0, new int[] {agent}, new int[] {left},
                work.template.isPacked() ? PACK : 0, 0, 0, 0, 0);
        }
        return waiting;
    }

    private static int launch(
            Work work, List<Offer> offers, List<Integer> slots,
            IntFunction<Map<String, String>> variables) {
        boolean isPacked = work.template.isPacked();
        PriorityQueue<Offer> best = new PriorityQueue<>((a, b) -> {
            if (a.load != b.load) return isPacked ? b.load - a.load : a.load - b.load;
            return isPacked && a.count != b.count ? b.count - a.count : a.id - b.id;
        });
        best.addAll(offers);
        int launched = 0;
        for (; launched < slots.size() && !best.isEmpty() && work.hasRoom(0); launched++) {
            int slot = slots.get(launched);
            if (variables != null) {
                Map<String, String> sorted = new TreeMap<>(variables.apply(slot));
                Outcome.launchEnvironment(new int[sorted.size()],
                    sorted.keySet().toArray(new String[0]), sorted.values().toArray(new String[0]));
            }
            Offer offer = best.poll();
            Outcome.launch(new int[] {work.group}, new long[] {work.id()},
                new long[] {offer.generation}, new int[1], new int[] {slot}, new int[] {offer.id});
            offer.load++;
            if (--offer.count > 0) best.add(offer);
        }
        return launched;
    }
}
