// Generated from wit/ by sdk/bindings. Do not edit.
package scheduler.generated;

import kelson.Json;
import kelson.generated.*;
import scheduler.Arguments;

/** Calls imports by name. */
public final class Functions {
    private Functions() {}

    public static Object call(String name, Arguments a) {
        switch (name) {
            case "tables.pages" -> { return a.lift(Tables.pages(a.int32())); }
            case "tables.workloads" -> { var r = Tables.workloads(a.int32()); return Json.object("id", r.id(), "generation", r.generation(), "good-generation", r.goodGeneration(), "quarantined-generation", r.quarantinedGeneration(), "template-id", r.templateId(), "good-template-id", r.goodTemplateId(), "generation-since", r.generationSince(), "kind", r.kind(), "workload-flags", r.workloadFlags()); }
            case "tables.workload-spec" -> { return a.lift(Tables.workloadSpec(a.int64(), a.int64())); }
            case "tables.workload-name" -> { return a.lift(Tables.workloadName(a.int64())); }
            case "tables.tasks" -> { var r = Tables.tasks(a.int32()); return Json.object("id", r.id(), "workload", r.workload(), "generation", r.generation(), "template", r.template(), "template-id", r.templateId(), "slot", r.slot(), "agent", r.agent(), "task-state", r.taskState(), "health", r.health(), "task-flags", r.taskFlags(), "state-since", r.stateSince(), "healthy-since", r.healthySince(), "exit-code", r.exitCode(), "attempts", r.attempts()); }
            case "tables.task-deadlines" -> { return a.lift(Tables.taskDeadlines(a.int32())); }
            case "tables.task-end" -> { return a.lift(Tables.taskEnd(a.int64())); }
            case "tables.task-endpoints" -> { var r = Tables.taskEndpoints(a.longs()); return Json.object("task", r.task(), "address", r.address(), "port-name", r.portName(), "port", r.port()); }
            case "tables.agents" -> { var r = Tables.agents(a.int32()); return Json.object("agent", r.agent(), "agent-state", r.agentState(), "agent-since", r.agentSince(), "agent-deadline", r.agentDeadline(), "free-cpus", r.freeCpus(), "free-memory", r.freeMemory(), "free-disk", r.freeDisk()); }
            case "tables.agent-attributes" -> { return a.lift(Tables.agentAttributes(a.int32())); }
            case "tables.resource-names" -> { return a.lift(Tables.resourceNames()); }
            case "tables.agent-resource" -> { var r = Tables.agentResource(a.int32(), a.int32()); return Json.object("total", r.total(), "free", r.free()); }
            case "tables.agent-devices" -> { var r = Tables.agentDevices(a.ints(), a.string()); return Json.object("agent", r.agent(), "free", r.free()); }
            case "tables.agent-device-ids" -> { return a.lift(Tables.agentDeviceIds(a.ints(), a.string())); }
            case "tables.volumes" -> { var r = Tables.volumes(a.int64(), a.int64(), a.int32(), a.int32()); return Json.object("slot", r.slot(), "agent", r.agent()); }
            case "tables.suitable-agents" -> { var r = Tables.suitableAgents(a.int64(), a.int64(), a.int32(), a.int32()); return Json.object("agent", r.agent(), "suitable-flags", r.suitableFlags()); }
            case "tables.slot-plan" -> { var r = Tables.slotPlan(a.int64(), a.int32(), a.int32(), a.int32(), a.int32(), a.int64(), a.int64(), a.int32(), a.int64()); return Json.object("task", r.task(), "action", r.action(), "slot", r.slot(), "agent", r.agent(), "wake-at", r.wakeAt(), "fuel", r.fuel()); }
            case "tables.slot-status" -> { var r = Tables.slotStatus(a.int64(), a.int32(), a.string()); return Json.object("health", r.health(), "rollout", r.rollout(), "reason", r.reason(), "message", r.message(), "healthy", r.healthy(), "stale", r.stale()); }
            case "tables.offers" -> { var r = Tables.offers(a.int32()); return Json.object("offer", r.offer(), "key", r.key(), "agent", r.agent(), "count", r.count()); }
            case "tables.offer-demands" -> { var r = Tables.offerDemands(a.int32()); return Json.object("workload", r.workload(), "generation", r.generation(), "template", r.template()); }
            case "tables.refusals" -> { var r = Tables.refusals(a.int32()); return Json.object("group", r.group(), "subject", r.subject(), "reason", r.reason()); }
            case "tables.refusal-details" -> { var r = Tables.refusalDetails(a.int32()); return Json.object("operation", r.operation(), "code", r.code(), "slot", r.slot()); }
            case "tables.calls" -> { var r = Tables.calls(a.int32()); return Json.object("call", r.call(), "call-since", r.callSince(), "verb", r.verb(), "caller", r.caller()); }
            case "tables.call-arguments" -> { return a.lift(Tables.callArguments(a.int64())); }
            case "tables.messages" -> { var r = Tables.messages(a.int32()); return Json.object("task", r.task(), "message", r.message(), "body", r.body()); }
            case "tables.config" -> { return a.lift(Tables.config()); }
            case "outcome.launch" -> { Outcome.launch(a.ints(), a.longs(), a.longs(), a.ints(), a.ints(), a.ints()); return null; }
            case "outcome.launch-environment" -> { Outcome.launchEnvironment(a.ints(), a.strings(), a.strings()); return null; }
            case "outcome.launch-resources" -> { Outcome.launchResources(a.ints(), a.strings(), a.longs()); return null; }
            case "outcome.kill" -> { Outcome.kill(a.ints(), a.longs(), a.ints()); return null; }
            case "outcome.forget" -> { Outcome.forget(a.ints(), a.longs()); return null; }
            case "outcome.set-status" -> { Outcome.setStatus(a.int32(), a.int64(), a.int64(), a.int32(), a.int32(), a.string(), a.string()); return null; }
            case "outcome.set-good-generation" -> { Outcome.setGoodGeneration(a.int32(), a.int64(), a.int64()); return null; }
            case "outcome.quarantine" -> { Outcome.quarantine(a.int32(), a.int64(), a.int64(), a.string()); return null; }
            case "outcome.reply" -> { Outcome.reply(a.int32(), a.int64(), a.result()); return null; }
            case "outcome.send" -> { Outcome.send(a.int32(), a.int64(), a.string()); return null; }
            case "outcome.demand" -> { Outcome.demand(a.longs(), a.longs(), a.longs(), a.ints(), a.ints(), a.ints(), a.ints()); return null; }
            case "outcome.change-demand" -> { Outcome.changeDemand(a.longs(), a.longs(), a.longs(), a.ints(), a.ints(), a.ints(), a.ints()); return null; }
            case "outcome.demand-agent" -> { Outcome.demandAgent(a.longs(), a.ints()); return null; }
            case "outcome.demand-choices" -> { Outcome.demandChoices(a.longs(), a.ints()); return null; }
            case "outcome.demand-together" -> { Outcome.demandTogether(a.longs(), a.ints(), a.longs()); return null; }
            case "outcome.demand-sparing" -> { Outcome.demandSparing(a.longs()); return null; }
            case "outcome.add-demand" -> { Outcome.addDemand(a.int64(), a.int64(), a.int32(), a.ints(), a.ints(), a.int32(), a.int32(), a.int32(), a.int32(), a.int64()); return null; }
            case "outcome.sync-demand" -> { Outcome.syncDemand(a.longs()); return null; }
            case "outcome.bytes-left" -> { return a.lift(Outcome.bytesLeft()); }
            case "outcome.operations-left" -> { return a.lift(Outcome.operationsLeft()); }
            case "outcome.prices" -> { return a.lift(Outcome.prices()); }
            case "outcome.wake-at" -> { Outcome.wakeAt(a.int64()); return null; }
            case "outcome.wake-at-wall" -> { Outcome.wakeAtWall(a.int64()); return null; }
            case "outcome.note" -> { Outcome.note(a.int64(), a.string()); return null; }
            case "state.get" -> { return a.lift(State.get(a.string())); }
            case "state.set" -> { State.set(a.int32(), a.string(), a.bytes()); return null; }
            case "state.delete" -> { State.delete(a.int32(), a.string()); return null; }
            case "state.bytes-left" -> { return a.lift(State.bytesLeft()); }
            case "state.list" -> { return a.lift(State.list(a.string(), a.string())); }
            case "clock.now" -> { return a.lift(Clock.now()); }
            case "clock.wall" -> { return a.lift(Clock.wall()); }
            case "clock.seed" -> { return a.lift(Clock.seed()); }
            case "clock.turn-no" -> { return a.lift(Clock.turnNo()); }
            case "limits.all" -> { return a.lift(Limits.all()); }
            case "log.write" -> { Log.write(a.int32(), a.string()); return null; }
            default -> throw new IllegalArgumentException(name);
        }
    }
}
