// Generated from wit/ by sdk/bindings. Do not edit.
package kelson.generated;

import kelson.Wire;
import org.teavm.interop.Import;

/** {@code kelson:scheduler/outcome@0.1.2}, documented in {@code .kelson/wit/outcome.wit}. */
public final class Outcome {
    private Outcome() {}

    public static void launch(int[] group, long[] workload, long[] generation, int[] template, int[] slot, int[] offer) {
        Wire w = Wire.begin().put(group).put(workload).put(generation).put(template).put(slot).put(offer);
        if (!w.send("outcome.launch")) launchImport(w.intAt(0), w.intAt(1), w.intAt(2), w.intAt(3), w.intAt(4), w.intAt(5), w.intAt(6), w.intAt(7), w.intAt(8), w.intAt(9), w.intAt(10), w.intAt(11));
    }

    @Import(module = "kelson:scheduler/outcome@0.1.2", name = "launch")
    private static native void launchImport(int p0, int p1, int p2, int p3, int p4, int p5, int p6, int p7, int p8, int p9, int p10, int p11);

    public static void launchEnvironment(int[] row, String[] name, String[] value) {
        Wire w = Wire.begin().put(row).put(name).put(value);
        if (!w.send("outcome.launch-environment")) launchEnvironmentImport(w.intAt(0), w.intAt(1), w.intAt(2), w.intAt(3), w.intAt(4), w.intAt(5));
    }

    @Import(module = "kelson:scheduler/outcome@0.1.2", name = "launch-environment")
    private static native void launchEnvironmentImport(int p0, int p1, int p2, int p3, int p4, int p5);

    public static void launchResources(int[] row, String[] name, long[] amount) {
        Wire w = Wire.begin().put(row).put(name).put(amount);
        if (!w.send("outcome.launch-resources")) launchResourcesImport(w.intAt(0), w.intAt(1), w.intAt(2), w.intAt(3), w.intAt(4), w.intAt(5));
    }

    @Import(module = "kelson:scheduler/outcome@0.1.2", name = "launch-resources")
    private static native void launchResourcesImport(int p0, int p1, int p2, int p3, int p4, int p5);

    public static void kill(int[] group, long[] task, int[] reason) {
        Wire w = Wire.begin().put(group).put(task).put(reason);
        if (!w.send("outcome.kill")) killImport(w.intAt(0), w.intAt(1), w.intAt(2), w.intAt(3), w.intAt(4), w.intAt(5));
    }

    @Import(module = "kelson:scheduler/outcome@0.1.2", name = "kill")
    private static native void killImport(int p0, int p1, int p2, int p3, int p4, int p5);

    public static void forget(int[] group, long[] task) {
        Wire w = Wire.begin().put(group).put(task);
        if (!w.send("outcome.forget")) forgetImport(w.intAt(0), w.intAt(1), w.intAt(2), w.intAt(3));
    }

    @Import(module = "kelson:scheduler/outcome@0.1.2", name = "forget")
    private static native void forgetImport(int p0, int p1, int p2, int p3);

    public static void setStatus(int group, long workload, long generation, int health, int rollout, String reason, String message) {
        Wire w = Wire.begin().put(group).put(workload).put(generation).put(health).put(rollout).put(reason).put(message);
        if (!w.send("outcome.set-status")) setStatusImport(w.intAt(0), w.longAt(1), w.longAt(2), w.intAt(3), w.intAt(4), w.intAt(5), w.intAt(6), w.intAt(7), w.intAt(8));
    }

    @Import(module = "kelson:scheduler/outcome@0.1.2", name = "set-status")
    private static native void setStatusImport(int p0, long p1, long p2, int p3, int p4, int p5, int p6, int p7, int p8);

    public static void setGoodGeneration(int group, long workload, long generation) {
        Wire w = Wire.begin().put(group).put(workload).put(generation);
        if (!w.send("outcome.set-good-generation")) setGoodGenerationImport(w.intAt(0), w.longAt(1), w.longAt(2));
    }

    @Import(module = "kelson:scheduler/outcome@0.1.2", name = "set-good-generation")
    private static native void setGoodGenerationImport(int p0, long p1, long p2);

    public static void quarantine(int group, long workload, long generation, String reason) {
        Wire w = Wire.begin().put(group).put(workload).put(generation).put(reason);
        if (!w.send("outcome.quarantine")) quarantineImport(w.intAt(0), w.longAt(1), w.longAt(2), w.intAt(3), w.intAt(4));
    }

    @Import(module = "kelson:scheduler/outcome@0.1.2", name = "quarantine")
    private static native void quarantineImport(int p0, long p1, long p2, int p3, int p4);

    public static void reply(int group, long call, Wire.Result answer) {
        Wire w = Wire.begin().put(group).put(call).put(answer);
        if (!w.send("outcome.reply")) replyImport(w.intAt(0), w.longAt(1), w.intAt(2), w.intAt(3), w.intAt(4));
    }

    @Import(module = "kelson:scheduler/outcome@0.1.2", name = "reply")
    private static native void replyImport(int p0, long p1, int p2, int p3, int p4);

    public static void send(int group, long task, String body) {
        Wire w = Wire.begin().put(group).put(task).put(body);
        if (!w.send("outcome.send")) sendImport(w.intAt(0), w.longAt(1), w.intAt(2), w.intAt(3));
    }

    @Import(module = "kelson:scheduler/outcome@0.1.2", name = "send")
    private static native void sendImport(int p0, long p1, int p2, int p3);

    public static void demand(long[] key, long[] workload, long[] generation, int[] template, int[] count, int[] placement, int[] priority) {
        Wire w = Wire.begin().put(key).put(workload).put(generation).put(template).put(count).put(placement).put(priority);
        if (!w.send("outcome.demand")) demandImport(w.intAt(0), w.intAt(1), w.intAt(2), w.intAt(3), w.intAt(4), w.intAt(5), w.intAt(6), w.intAt(7), w.intAt(8), w.intAt(9), w.intAt(10), w.intAt(11), w.intAt(12), w.intAt(13));
    }

    @Import(module = "kelson:scheduler/outcome@0.1.2", name = "demand")
    private static native void demandImport(int p0, int p1, int p2, int p3, int p4, int p5, int p6, int p7, int p8, int p9, int p10, int p11, int p12, int p13);

    public static void changeDemand(long[] key, long[] workload, long[] generation, int[] template, int[] count, int[] placement, int[] priority) {
        Wire w = Wire.begin().put(key).put(workload).put(generation).put(template).put(count).put(placement).put(priority);
        if (!w.send("outcome.change-demand")) changeDemandImport(w.intAt(0), w.intAt(1), w.intAt(2), w.intAt(3), w.intAt(4), w.intAt(5), w.intAt(6), w.intAt(7), w.intAt(8), w.intAt(9), w.intAt(10), w.intAt(11), w.intAt(12), w.intAt(13));
    }

    @Import(module = "kelson:scheduler/outcome@0.1.2", name = "change-demand")
    private static native void changeDemandImport(int p0, int p1, int p2, int p3, int p4, int p5, int p6, int p7, int p8, int p9, int p10, int p11, int p12, int p13);

    public static void demandAgent(long[] key, int[] agent) {
        Wire w = Wire.begin().put(key).put(agent);
        if (!w.send("outcome.demand-agent")) demandAgentImport(w.intAt(0), w.intAt(1), w.intAt(2), w.intAt(3));
    }

    @Import(module = "kelson:scheduler/outcome@0.1.2", name = "demand-agent")
    private static native void demandAgentImport(int p0, int p1, int p2, int p3);

    public static void demandChoices(long[] key, int[] most) {
        Wire w = Wire.begin().put(key).put(most);
        if (!w.send("outcome.demand-choices")) demandChoicesImport(w.intAt(0), w.intAt(1), w.intAt(2), w.intAt(3));
    }

    @Import(module = "kelson:scheduler/outcome@0.1.2", name = "demand-choices")
    private static native void demandChoicesImport(int p0, int p1, int p2, int p3);

    public static void demandTogether(long[] key, int[] min, long[] until) {
        Wire w = Wire.begin().put(key).put(min).put(until);
        if (!w.send("outcome.demand-together")) demandTogetherImport(w.intAt(0), w.intAt(1), w.intAt(2), w.intAt(3), w.intAt(4), w.intAt(5));
    }

    @Import(module = "kelson:scheduler/outcome@0.1.2", name = "demand-together")
    private static native void demandTogetherImport(int p0, int p1, int p2, int p3, int p4, int p5);

    public static void demandSparing(long[] key) {
        Wire w = Wire.begin().put(key);
        if (!w.send("outcome.demand-sparing")) demandSparingImport(w.intAt(0), w.intAt(1));
    }

    @Import(module = "kelson:scheduler/outcome@0.1.2", name = "demand-sparing")
    private static native void demandSparingImport(int p0, int p1);

    public static void addDemand(long workload, long generation, int tag, int[] agent, int[] count, int options, int priority, int choices, int min, long until) {
        Wire w = Wire.begin().put(workload).put(generation).put(tag).put(agent).put(count).put(options).put(priority).put(choices).put(min).put(until);
        if (!w.send("outcome.add-demand")) addDemandImport(w.longAt(0), w.longAt(1), w.intAt(2), w.intAt(3), w.intAt(4), w.intAt(5), w.intAt(6), w.intAt(7), w.intAt(8), w.intAt(9), w.intAt(10), w.longAt(11));
    }

    @Import(module = "kelson:scheduler/outcome@0.1.2", name = "add-demand")
    private static native void addDemandImport(long p0, long p1, int p2, int p3, int p4, int p5, int p6, int p7, int p8, int p9, int p10, long p11);

    public static void syncDemand(long[] workload) {
        Wire w = Wire.begin().put(workload);
        if (!w.send("outcome.sync-demand")) syncDemandImport(w.intAt(0), w.intAt(1));
    }

    @Import(module = "kelson:scheduler/outcome@0.1.2", name = "sync-demand")
    private static native void syncDemandImport(int p0, int p1);

    public static long bytesLeft() {
        Wire w = Wire.begin();
        if (!w.send("outcome.bytes-left")) return bytesLeftImport();
        return w.int64();
    }

    @Import(module = "kelson:scheduler/outcome@0.1.2", name = "bytes-left")
    private static native long bytesLeftImport();

    public static int operationsLeft() {
        Wire w = Wire.begin();
        if (!w.send("outcome.operations-left")) return operationsLeftImport();
        return w.int32();
    }

    @Import(module = "kelson:scheduler/outcome@0.1.2", name = "operations-left")
    private static native int operationsLeftImport();

    public static int[] prices() {
        Wire w = Wire.begin();
        if (!w.send("outcome.prices")) pricesImport(w.resultArea());
        return w.ints();
    }

    @Import(module = "kelson:scheduler/outcome@0.1.2", name = "prices")
    private static native void pricesImport(int result);

    public static void wakeAt(long at) {
        Wire w = Wire.begin().put(at);
        if (!w.send("outcome.wake-at")) wakeAtImport(w.longAt(0));
    }

    @Import(module = "kelson:scheduler/outcome@0.1.2", name = "wake-at")
    private static native void wakeAtImport(long p0);

    public static void wakeAtWall(long at) {
        Wire w = Wire.begin().put(at);
        if (!w.send("outcome.wake-at-wall")) wakeAtWallImport(w.longAt(0));
    }

    @Import(module = "kelson:scheduler/outcome@0.1.2", name = "wake-at-wall")
    private static native void wakeAtWallImport(long p0);

    public static void note(long workload, String text) {
        Wire w = Wire.begin().put(workload).put(text);
        if (!w.send("outcome.note")) noteImport(w.longAt(0), w.intAt(1), w.intAt(2));
    }

    @Import(module = "kelson:scheduler/outcome@0.1.2", name = "note")
    private static native void noteImport(long p0, int p1, int p2);
}
