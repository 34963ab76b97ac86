// Generated from wit/ by sdk/bindings. Do not edit.
package kelson.generated;

import kelson.Wire;
import org.teavm.interop.Import;

/** {@code kelson:scheduler/tables@0.1.2}, documented in {@code .kelson/wit/tables.wit}. */
public final class Tables {
    private Tables() {}

    public record WorkloadColumns(long[] id, long[] generation, long[] goodGeneration, long[] quarantinedGeneration, long[] templateId, long[] goodTemplateId, long[] generationSince, int[] kind, int[] workloadFlags) {}

    public record TaskColumns(long[] id, long[] workload, long[] generation, int[] template, long[] templateId, int[] slot, int[] agent, int[] taskState, int[] health, int[] taskFlags, long[] stateSince, long[] healthySince, int[] exitCode, int[] attempts) {}

    public record AgentColumns(int[] agent, int[] agentState, long[] agentSince, long[] agentDeadline, long[] freeCpus, long[] freeMemory, long[] freeDisk) {}

    public record ResourceColumns(long[] total, long[] free) {}

    public record DeviceColumns(int[] agent, long[] free) {}

    public record VolumeColumns(int[] slot, int[] agent) {}

    public record SuitableColumns(int[] agent, int[] suitableFlags) {}

    public record OfferColumns(int[] offer, long[] key, int[] agent, int[] count) {}

    public record OfferDemandColumns(long[] workload, long[] generation, int[] template) {}

    public record EndpointColumns(long[] task, String[] address, String[] portName, int[] port) {}

    public record RefusalColumns(int[] group, long[] subject, String[] reason) {}

    public record RefusalDetailColumns(int[] operation, int[] code, int[] slot) {}

    public record CallColumns(long[] call, long[] callSince, String[] verb, String[] caller) {}

    public record MessageColumns(long[] task, long[] message, String[] body) {}

    public record SlotPlanColumns(long[] task, int[] action, int[] slot, int[] agent, long[] wakeAt, long[] fuel) {}

    public record SlotStatusColumns(int[] health, int[] rollout, String[] reason, String[] message, int[] healthy, int[] stale) {}

    public static int pages(int table) {
        Wire w = Wire.begin().put(table);
        if (!w.send("tables.pages")) return pagesImport(w.intAt(0));
        return w.int32();
    }

    @Import(module = "kelson:scheduler/tables@0.1.2", name = "pages")
    private static native int pagesImport(int p0);

    public static WorkloadColumns workloads(int page) {
        Wire w = Wire.begin().put(page);
        if (!w.send("tables.workloads")) workloadsImport(w.intAt(0), w.resultArea());
        return new WorkloadColumns(
            w.field("id").longs(),
            w.field("generation").longs(),
            w.field("good-generation").longs(),
            w.field("quarantined-generation").longs(),
            w.field("template-id").longs(),
            w.field("good-template-id").longs(),
            w.field("generation-since").longs(),
            w.field("kind").ints(),
            w.field("workload-flags").ints());
    }

    @Import(module = "kelson:scheduler/tables@0.1.2", name = "workloads")
    private static native void workloadsImport(int p0, int result);

    public static String workloadSpec(long workload, long generation) {
        Wire w = Wire.begin().put(workload).put(generation);
        if (!w.send("tables.workload-spec")) workloadSpecImport(w.longAt(0), w.longAt(1), w.resultArea());
        return w.isSome() ? w.string() : null;
    }

    @Import(module = "kelson:scheduler/tables@0.1.2", name = "workload-spec")
    private static native void workloadSpecImport(long p0, long p1, int result);

    public static String workloadName(long workload) {
        Wire w = Wire.begin().put(workload);
        if (!w.send("tables.workload-name")) workloadNameImport(w.longAt(0), w.resultArea());
        return w.isSome() ? w.string() : null;
    }

    @Import(module = "kelson:scheduler/tables@0.1.2", name = "workload-name")
    private static native void workloadNameImport(long p0, int result);

    public static TaskColumns tasks(int page) {
        Wire w = Wire.begin().put(page);
        if (!w.send("tables.tasks")) tasksImport(w.intAt(0), w.resultArea());
        return new TaskColumns(
            w.field("id").longs(),
            w.field("workload").longs(),
            w.field("generation").longs(),
            w.field("template").ints(),
            w.field("template-id").longs(),
            w.field("slot").ints(),
            w.field("agent").ints(),
            w.field("task-state").ints(),
            w.field("health").ints(),
            w.field("task-flags").ints(),
            w.field("state-since").longs(),
            w.field("healthy-since").longs(),
            w.field("exit-code").ints(),
            w.field("attempts").ints());
    }

    @Import(module = "kelson:scheduler/tables@0.1.2", name = "tasks")
    private static native void tasksImport(int p0, int result);

    public static long[] taskDeadlines(int page) {
        Wire w = Wire.begin().put(page);
        if (!w.send("tables.task-deadlines")) taskDeadlinesImport(w.intAt(0), w.resultArea());
        return w.longs();
    }

    @Import(module = "kelson:scheduler/tables@0.1.2", name = "task-deadlines")
    private static native void taskDeadlinesImport(int p0, int result);

    public static String taskEnd(long task) {
        Wire w = Wire.begin().put(task);
        if (!w.send("tables.task-end")) taskEndImport(w.longAt(0), w.resultArea());
        return w.isSome() ? w.string() : null;
    }

    @Import(module = "kelson:scheduler/tables@0.1.2", name = "task-end")
    private static native void taskEndImport(long p0, int result);

    public static EndpointColumns taskEndpoints(long[] task) {
        Wire w = Wire.begin().put(task);
        if (!w.send("tables.task-endpoints")) taskEndpointsImport(w.intAt(0), w.intAt(1), w.resultArea());
        return new EndpointColumns(
            w.field("task").longs(),
            w.field("address").strings(),
            w.field("port-name").strings(),
            w.field("port").ints());
    }

    @Import(module = "kelson:scheduler/tables@0.1.2", name = "task-endpoints")
    private static native void taskEndpointsImport(int p0, int p1, int result);

    public static AgentColumns agents(int page) {
        Wire w = Wire.begin().put(page);
        if (!w.send("tables.agents")) agentsImport(w.intAt(0), w.resultArea());
        return new AgentColumns(
            w.field("agent").ints(),
            w.field("agent-state").ints(),
            w.field("agent-since").longs(),
            w.field("agent-deadline").longs(),
            w.field("free-cpus").longs(),
            w.field("free-memory").longs(),
            w.field("free-disk").longs());
    }

    @Import(module = "kelson:scheduler/tables@0.1.2", name = "agents")
    private static native void agentsImport(int p0, int result);

    public static java.util.Map<String, String> agentAttributes(int agent) {
        Wire w = Wire.begin().put(agent);
        if (!w.send("tables.agent-attributes")) agentAttributesImport(w.intAt(0), w.resultArea());
        return w.isSome() ? w.stringPairs() : null;
    }

    @Import(module = "kelson:scheduler/tables@0.1.2", name = "agent-attributes")
    private static native void agentAttributesImport(int p0, int result);

    public static String[] resourceNames() {
        Wire w = Wire.begin();
        if (!w.send("tables.resource-names")) resourceNamesImport(w.resultArea());
        return w.strings();
    }

    @Import(module = "kelson:scheduler/tables@0.1.2", name = "resource-names")
    private static native void resourceNamesImport(int result);

    public static ResourceColumns agentResource(int page, int place) {
        Wire w = Wire.begin().put(page).put(place);
        if (!w.send("tables.agent-resource")) agentResourceImport(w.intAt(0), w.intAt(1), w.resultArea());
        return new ResourceColumns(
            w.field("total").longs(),
            w.field("free").longs());
    }

    @Import(module = "kelson:scheduler/tables@0.1.2", name = "agent-resource")
    private static native void agentResourceImport(int p0, int p1, int result);

    public static DeviceColumns agentDevices(int[] agent, String name) {
        Wire w = Wire.begin().put(agent).put(name);
        if (!w.send("tables.agent-devices")) agentDevicesImport(w.intAt(0), w.intAt(1), w.intAt(2), w.intAt(3), w.resultArea());
        return new DeviceColumns(
            w.field("agent").ints(),
            w.field("free").longs());
    }

    @Import(module = "kelson:scheduler/tables@0.1.2", name = "agent-devices")
    private static native void agentDevicesImport(int p0, int p1, int p2, int p3, int result);

    public static String[] agentDeviceIds(int[] agent, String name) {
        Wire w = Wire.begin().put(agent).put(name);
        if (!w.send("tables.agent-device-ids")) agentDeviceIdsImport(w.intAt(0), w.intAt(1), w.intAt(2), w.intAt(3), w.resultArea());
        return w.strings();
    }

    @Import(module = "kelson:scheduler/tables@0.1.2", name = "agent-device-ids")
    private static native void agentDeviceIdsImport(int p0, int p1, int p2, int p3, int result);

    public static VolumeColumns volumes(long workload, long generation, int template, int page) {
        Wire w = Wire.begin().put(workload).put(generation).put(template).put(page);
        if (!w.send("tables.volumes")) volumesImport(w.longAt(0), w.longAt(1), w.intAt(2), w.intAt(3), w.resultArea());
        return new VolumeColumns(
            w.field("slot").ints(),
            w.field("agent").ints());
    }

    @Import(module = "kelson:scheduler/tables@0.1.2", name = "volumes")
    private static native void volumesImport(long p0, long p1, int p2, int p3, int result);

    public static SuitableColumns suitableAgents(long workload, long generation, int template, int after) {
        Wire w = Wire.begin().put(workload).put(generation).put(template).put(after);
        if (!w.send("tables.suitable-agents")) suitableAgentsImport(w.longAt(0), w.longAt(1), w.intAt(2), w.intAt(3), w.resultArea());
        return new SuitableColumns(
            w.field("agent").ints(),
            w.field("suitable-flags").ints());
    }

    @Import(module = "kelson:scheduler/tables@0.1.2", name = "suitable-agents")
    private static native void suitableAgentsImport(long p0, long p1, int p2, int p3, int result);

    public static SlotPlanColumns slotPlan(long workload, int count, int options, int maxUnavailable, int maxSurge, long minHealthy, long backoffInitial, int backoffFactor, long backoffMax) {
        Wire w = Wire.begin().put(workload).put(count).put(options).put(maxUnavailable).put(maxSurge).put(minHealthy).put(backoffInitial).put(backoffFactor).put(backoffMax);
        if (!w.send("tables.slot-plan")) slotPlanImport(w.longAt(0), w.intAt(1), w.intAt(2), w.intAt(3), w.intAt(4), w.longAt(5), w.longAt(6), w.intAt(7), w.longAt(8), w.resultArea());
        return new SlotPlanColumns(
            w.field("task").longs(),
            w.field("action").ints(),
            w.field("slot").ints(),
            w.field("agent").ints(),
            w.field("wake-at").longs(),
            w.field("fuel").longs());
    }

    @Import(module = "kelson:scheduler/tables@0.1.2", name = "slot-plan")
    private static native void slotPlanImport(long p0, int p1, int p2, int p3, int p4, long p5, long p6, int p7, long p8, int result);

    public static SlotStatusColumns slotStatus(long workload, int waiting, String shape) {
        Wire w = Wire.begin().put(workload).put(waiting).put(shape);
        if (!w.send("tables.slot-status")) slotStatusImport(w.longAt(0), w.intAt(1), w.intAt(2), w.intAt(3), w.resultArea());
        return new SlotStatusColumns(
            w.field("health").ints(),
            w.field("rollout").ints(),
            w.field("reason").strings(),
            w.field("message").strings(),
            w.field("healthy").ints(),
            w.field("stale").ints());
    }

    @Import(module = "kelson:scheduler/tables@0.1.2", name = "slot-status")
    private static native void slotStatusImport(long p0, int p1, int p2, int p3, int result);

    public static OfferColumns offers(int page) {
        Wire w = Wire.begin().put(page);
        if (!w.send("tables.offers")) offersImport(w.intAt(0), w.resultArea());
        return new OfferColumns(
            w.field("offer").ints(),
            w.field("key").longs(),
            w.field("agent").ints(),
            w.field("count").ints());
    }

    @Import(module = "kelson:scheduler/tables@0.1.2", name = "offers")
    private static native void offersImport(int p0, int result);

    public static OfferDemandColumns offerDemands(int page) {
        Wire w = Wire.begin().put(page);
        if (!w.send("tables.offer-demands")) offerDemandsImport(w.intAt(0), w.resultArea());
        return new OfferDemandColumns(
            w.field("workload").longs(),
            w.field("generation").longs(),
            w.field("template").ints());
    }

    @Import(module = "kelson:scheduler/tables@0.1.2", name = "offer-demands")
    private static native void offerDemandsImport(int p0, int result);

    public static RefusalColumns refusals(int page) {
        Wire w = Wire.begin().put(page);
        if (!w.send("tables.refusals")) refusalsImport(w.intAt(0), w.resultArea());
        return new RefusalColumns(
            w.field("group").ints(),
            w.field("subject").longs(),
            w.field("reason").strings());
    }

    @Import(module = "kelson:scheduler/tables@0.1.2", name = "refusals")
    private static native void refusalsImport(int p0, int result);

    public static RefusalDetailColumns refusalDetails(int page) {
        Wire w = Wire.begin().put(page);
        if (!w.send("tables.refusal-details")) refusalDetailsImport(w.intAt(0), w.resultArea());
        return new RefusalDetailColumns(
            w.field("operation").ints(),
            w.field("code").ints(),
            w.field("slot").ints());
    }

    @Import(module = "kelson:scheduler/tables@0.1.2", name = "refusal-details")
    private static native void refusalDetailsImport(int p0, int result);

    public static CallColumns calls(int page) {
        Wire w = Wire.begin().put(page);
        if (!w.send("tables.calls")) callsImport(w.intAt(0), w.resultArea());
        return new CallColumns(
            w.field("call").longs(),
            w.field("call-since").longs(),
            w.field("verb").strings(),
            w.field("caller").strings());
    }

    @Import(module = "kelson:scheduler/tables@0.1.2", name = "calls")
    private static native void callsImport(int p0, int result);

    public static String callArguments(long call) {
        Wire w = Wire.begin().put(call);
        if (!w.send("tables.call-arguments")) callArgumentsImport(w.longAt(0), w.resultArea());
        return w.isSome() ? w.string() : null;
    }

    @Import(module = "kelson:scheduler/tables@0.1.2", name = "call-arguments")
    private static native void callArgumentsImport(long p0, int result);

    public static MessageColumns messages(int page) {
        Wire w = Wire.begin().put(page);
        if (!w.send("tables.messages")) messagesImport(w.intAt(0), w.resultArea());
        return new MessageColumns(
            w.field("task").longs(),
            w.field("message").longs(),
            w.field("body").strings());
    }

    @Import(module = "kelson:scheduler/tables@0.1.2", name = "messages")
    private static native void messagesImport(int p0, int result);

    public static String config() {
        Wire w = Wire.begin();
        if (!w.send("tables.config")) configImport(w.resultArea());
        return w.string();
    }

    @Import(module = "kelson:scheduler/tables@0.1.2", name = "config")
    private static native void configImport(int result);
}
