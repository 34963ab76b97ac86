// Lint class path: org.apache.kafka:kafka-clients:4.4.0
import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.AlterPartitionReassignmentsOptions;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.CreateTopicsOptions;
import org.apache.kafka.clients.admin.DescribeClusterOptions;
import org.apache.kafka.clients.admin.ListTopicsOptions;
import org.apache.kafka.clients.admin.NewPartitionReassignment;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.common.Node;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.InvalidReplicaAssignmentException;
import org.apache.kafka.common.utils.Utils;

/**
 * Usage: Operations evacuate | rebalance | unregister KEEP
 *
 * <p>The brokers with an ID below KEEP stay. Unlike the plans of Kafka's reassignment tool, these
 * move only the replicas that must move. Each command can be repeated after a failure.
 */
public final class Operations {
    /** Limits the replication traffic. */
    private static final int CONCURRENT_MOVES = 10;
    private static final int CORDON_SECONDS = 60;

    private final Admin admin;
    private final int keep;

    private Operations(Admin admin, int keep) {
        this.admin = admin;
        this.keep = keep;
    }

    public static void main(String[] arguments) throws Exception {
        try (Admin admin = Admin.create(Utils.loadProps("admin.properties"))) {
            var operations = new Operations(admin, Integer.parseInt(arguments[1]));
            if (!arguments[0].equals("unregister")) {
                operations.reassign(arguments[0].equals("rebalance"));
            }
            operations.unregister();
        }
    }

    private Collection<Node> brokers() throws Exception {
        return admin.describeCluster(new DescribeClusterOptions().includeFencedBrokers(true)).nodes().get();
    }

    /** The registration of a removed broker would block a new metadata version. */
    private void unregister() throws Exception {
        int count = Integer.parseInt(System.getenv("BROKERS"));
        for (Node broker : brokers()) {
            if (broker.id() >= count && broker.isFenced()) {
                admin.unregisterBroker(broker.id()).all().get();
            }
        }
    }

    private void reassign(boolean rebalance) throws Exception {
        for (boolean spread = rebalance; ; spread = false) {
            for (Node broker : brokers()) {
                if (!broker.isFenced() && (spread || broker.id() >= keep)) {
                    setCordon(broker.id(), broker.id() >= keep);
                }
            }
            // During a move, a partition lists both its old and its new replicas.
            awaitMoves(0);
            var moves = plan(spread);
            if (moves.isEmpty()) {
                return;
            }
            for (var move : moves.entrySet()) {
                awaitMoves(CONCURRENT_MOVES - 1);
                System.out.println("moving " + move.getKey() + " to the brokers " + move.getValue());
                var target = Optional.of(new NewPartitionReassignment(move.getValue()));
                var options = new AlterPartitionReassignmentsOptions().allowReplicationFactorChange(false);
                admin.alterPartitionReassignments(Map.of(move.getKey(), target), options).all().get();
            }
        }
    }

    private void awaitMoves(int limit) throws Exception {
        while (admin.listPartitionReassignments().reassignments().get().size() > limit) {
            Thread.sleep(1000);
        }
    }

    /** Brokers report cordoning in their heartbeats, so the controller applies it after a delay. */
    private void setCordon(int broker, boolean cordoned) throws Exception {
        if (isCordoned(broker) == cordoned) {
            return;
        }
        var resource = new ConfigResource(ConfigResource.Type.BROKER, String.valueOf(broker));
        var type = cordoned ? AlterConfigOp.OpType.SET : AlterConfigOp.OpType.DELETE;
        var change = new AlterConfigOp(new ConfigEntry("cordoned.log.dirs", "*"), type);
        admin.incrementalAlterConfigs(Map.of(resource, List.of(change))).all().get();
        for (int seconds = 0; isCordoned(broker) != cordoned; seconds++) {
            if (seconds == CORDON_SECONDS) {
                throw new IllegalStateException("the controller has not changed the cordon of broker " + broker);
            }
            Thread.sleep(1000);
        }
    }

    private boolean isCordoned(int broker) throws Exception {
        var probe = new NewTopic("kelson-probe-" + UUID.randomUUID(), Map.of(0, List.of(broker)));
        try {
            admin.createTopics(List.of(probe), new CreateTopicsOptions().validateOnly(true)).all().get();
            return false;
        } catch (ExecutionException error) {
            if (error.getCause() instanceof InvalidReplicaAssignmentException) {
                return true;
            }
            throw error;
        }
    }

    private Map<TopicPartition, List<Integer>> assignments() throws Exception {
        var assignments = new HashMap<TopicPartition, List<Integer>>();
        var names = admin.listTopics(new ListTopicsOptions().listInternal(true)).names().get();
        for (var topic : admin.describeTopics(names).allTopicNames().get().values()) {
            for (var it : topic.partitions()) {
                assignments.put(new TopicPartition(topic.name(), it.partition()), it.replicas().stream().map(Node::id).toList());
            }
        }
        return assignments;
    }

    /** Puts a replica in the rack with the fewest of its partition, and there on the emptiest broker. */
    private Map<TopicPartition, List<Integer>> plan(boolean spread) throws Exception {
        var racks = new HashMap<Integer, String>();
        var targets = new ArrayList<Integer>();
        for (Node broker : brokers()) {
            racks.put(broker.id(), broker.rack());
            if (broker.id() < keep && !broker.isFenced()) {
                targets.add(broker.id());
            }
        }
        var assignments = assignments();
        var load = new HashMap<Integer, Integer>();
        assignments.values().forEach(replicas -> replicas.forEach(it -> load.merge(it, 1, Integer::sum)));
        var moves = new HashMap<TopicPartition, List<Integer>>();
        assignments.forEach((partition, before) -> {
            var replicas = new ArrayList<>(before);
            for (int index = 0; index < before.size(); index++) {
                int current = before.get(index);
                if (current < keep && !(spread && targets.contains(current))) {
                    continue;
                }
                replicas.remove(index);
                load.merge(current, -1, Integer::sum);
                var usedRacks = replicas.stream().filter(it -> it < keep).map(racks::get).toList();
                var order = Comparator.<Integer>comparingInt(it -> Collections.frequency(usedRacks, racks.get(it)))
                    .thenComparing(it -> load.getOrDefault(it, 0))
                    .thenComparing(it -> it != current);
                int target = targets.stream().filter(it -> !replicas.contains(it)).min(order).orElseThrow(() ->
                    new IllegalStateException(partition + " has more replicas than the remaining brokers " + targets));
                replicas.add(index, target);
                load.merge(target, 1, Integer::sum);
            }
            if (!replicas.equals(before)) {
                moves.put(partition, replicas);
            }
        });
        return moves;
    }
}
