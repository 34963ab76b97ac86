// Drives every import of the treaty through the SDK, and says what it sees. It is of no other use.

import { Slots, UserError, framework, log, s } from "#kelson";
import { evaluate, fillDescription } from "./suite.js";

/** @import { Work } from "#kelson" */

/** More rows of demand than are stated whole. */
const MANY = 101;

/**
 * Notes something when it is first seen.
 * @param {Work} work
 * @param {string} name
 * @param {unknown} value
 */
function tell(work, name, value) {
  const text = JSON.stringify(value);
  if (work.kept(name, s.string()).set(text)) work.note(`${name}: ${text}`);
}

const probe = framework({
  name: "probe",
  version: "0.1.0",
  config: { greeting: s.string({ default: "grüß 🌍" }) },
})
  .kind("Probe", {
    spec: { count: s.integer({ default: 1 }) },
    validate: ({ count }) =>
      Array(count === 7 ? 101 : 0).fill({ field: "count", message: "seven is unlucky" }),
    tend() {},
  })
  .kind("Gang", {
    spec: { size: s.integer({ min: 1, default: 2 }) },
    variables: ["RANK"],
    tend(work) {
      const { seat, tasks } = work;
      if (work.refusals.length > 0) tell(work, "refused", work.refusals[0].operation);
      const ended = tasks.find((task) => task.hasEnded);
      if (ended) {
        if (ended.state === "failed") tell(work, "end", [seat.endOf(ended), ended.exitCode]);
        work.quarantine("Failed");
        for (const task of tasks) {
          if (task.hasEnded) work.forget(task);
          else if (task.isLive) work.kill(task, "replaced");
        }
      } else if (work.workload.quarantinedGeneration) {
        throw new UserError("it was given up");
      } else if (tasks.length === 0) {
        work.start([...Array(work.spec.size).keys()], {
          together: { until: work.workload.generationSince + 60_000 },
          sparing: true,
          variables: (slot) => ({ RANK: `${slot}` }),
          takeLess: () => ({ memory: 64 << 20 }),
        });
      } else if (tasks.every((task) => task.isWorking)) {
        work.declareGood();
        tell(work, "ports", seat.endpoints(tasks).map(({ name }) => name));
        work.say({ health: "healthy", message: work.config.greeting });
      }
    },
    hear(work, messages) {
      for (const { task, body } of messages) work.send(task, { echo: body });
    },
    queries: { command: (work) => typeof work.wholeSpec()?.run.command },
  })
  .kind("Picky", {
    spec: {},
    tend(work) {
      const { seat, tasks } = work;
      Slots.count(1)
        .startWith({
          choices: 4,
          choose: (agents) => agents.find(({ id }) => seat.attributes(id).machine === "m2"),
        })
        .keep(work);
      const agent = tasks[0]?.isWorking ? seat.agent(tasks[0].agent) : undefined;
      if (agent) {
        const [free, ids] = [seat.devices(agent.id, "gpus"), seat.deviceIds(agent.id, "gpus")];
        tell(work, "gpus", [agent.resources.gpus?.total, free, ids]);
      }
      const morning = new Date("2026-01-01T00:01:00Z");
      if (new Date() < morning) work.wakeAtWall(morning);
      else tell(work, "date", new Date().toISOString().slice(0, 16));
    },
  })
  .kind("Everywhere", {
    spec: {},
    perAgent: true,
    tend(work) {
      const { healthy } = Slots.perAgent(work).keep(work);
      if (healthy > work.suitableAgents().length) throw new Error("more slots than agents");
    },
  })
  .kind("Nowhere", {
    spec: {},
    tend(work) {
      const count = work.hasPassed(1000, work.workload.generationSince) ? MANY + 1 : MANY;
      work.start(Array.from({ length: count }, (_, slot) => ({ slot, agent: 2 ** 31 + slot })));
    },
  })
  .call("put", (seat, { args }) => {
    const { key, value } = s.object({ key: s.string(), value: s.string().optional() }).parse(args);
    const map = seat.state("map", s.string());
    if (value === undefined) map.delete(key);
    else map.set(key, value);
    log.info("put", key);
    return map.keys();
  })
  .query("read", (_, { args }) => evaluate(args, 0))
  .query("look", (seat) => ({
    value: seat.state("map", s.string()).get("é"),
    hasRoom: seat.stateBytesLeft() > 0,
    slot: seat.limits.slot,
    isOneClock: Date.now() === seat.wall && performance.now() === seat.now,
    isChance: Math.random() !== Math.random(),
  }));

fillDescription(probe);
export default probe;
