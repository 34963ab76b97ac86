// What the SDK promises beyond the scenarios that all languages share.

import assert from "node:assert/strict";
import { test } from "node:test";
import { MessagePort } from "node:worker_threads";
import { Backoff, Slots, UserError, demand, framework, ms, s } from "#kelson";
import { play } from "#kelson/testing";
import { Alarms } from "./.kelson/sdk/src/alarms.js";
import { Cluster } from "./.kelson/sdk/src/cluster.js";
import { FUEL } from "./.kelson/sdk/src/fuel.js";
import { schedulerOf } from "./.kelson/sdk/src/scheduler.js";

/** @import { Kind, Task, Work } from "#kelson" */

// These frameworks are not the probe, so its component cannot agree with them.
delete process.env.KELSON_COMPONENT;

const spec = { count: s.integer({ default: 1 }) };
const agents = { agents: { count: 2 } };

/** @param {Omit<Kind<typeof spec, {}>, "spec">} kind */
const lamps = (kind) => framework({ name: "lamps", version: "1" }).kind("Lamp", { spec, ...kind });
/** @param {string} name */
const apply = (name, count = 1) => ({ apply: { kind: "Lamp", name, spec: { count } } });

test("an exception says what, about which workload, and where", () => {
  const broken = lamps({ tend: (work) => void work.tasks[0].id });
  assert.throws(
    () => play(broken, { steps: [apply("hall")] }),
    /TypeError: .* \(about Lamp\/hall\) at .*sdk\.test\.js:\d+/,
  );
});

test("an async tend is refused", () => {
  const late = lamps({ async tend() {} });
  assert.throws(() => play(late, { steps: [apply("hall")] }), /tend must not be async/);
});

test("validate has no clock", () => {
  const timed = lamps({ tend() {}, validate: () => void Date.now() });
  assert.throws(() => play(timed, { steps: [apply("hall")] }), /Date works in turns and verbs/);
});

test("a look that the turn cannot hold is taken back, and comes again whole", () => {
  const wordy = lamps({
    tend(work) {
      if (!work.kept("told", s.boolean()).set(true)) return;
      for (let line = 0; line < work.spec.count; line++) work.note(`line ${line}`);
    },
  });
  const bell = wordy.call("ring", (seat) => {
    for (const workload of seat.workloads()) seat.keptOf(workload, "told", s.boolean()).delete();
  });
  const transcript = play(bell, {
    limits: { operations: 16 },
    steps: [apply("a", 5), apply("b", 13), { call: { verb: "ring" } }],
  });
  assert.equal(transcript.match(/line 12/g)?.length, 2);
  assert.equal(transcript.match(/line 4/g)?.length, 4);
});

test("a look that no turn can hold makes its workload Degraded", () => {
  const wordy = lamps({
    tend(work) {
      for (let line = 0; line < 17; line++) work.note("line");
    },
  });
  const expect = { workload: "hall", health: "Degraded", says: "the limits of one turn" };
  play(wordy, { limits: { operations: 16 }, steps: [apply("hall"), { expect }] });
});

test("tasks that cannot start together in any turn do not start in parts", () => {
  const gang = lamps({
    tend: (work) => void Slots.count(work.spec.count).startWith(demand().together()).keep(work),
  });
  const expect = { workload: "hall", running: 0, says: "a gang of 20 tasks exceeds" };
  play(gang, { limits: { operations: 16 }, steps: [agents, apply("hall", 20), { expect }] });
});

test("rows that a turn has no fuel for wait, and no task is started twice meanwhile", (t) => {
  const usual = { ...FUEL };
  t.after(() => Object.assign(FUEL, usual));
  // Launches cost nothing, so that all rows come at once; a turn takes one part of them in.
  Object.assign(FUEL, { turn: 100 * FUEL.newRow, wish: 0 });
  const catchUp = t.mock.method(Cluster.prototype, "catchUp");
  const eager = lamps({
    tend(work) {
      const { length } = work.tasks;
      const slots = Array.from({ length: work.spec.count - length }, (_, at) => length + at);
      work.start(slots, { together: {} });
    },
  });
  const expect = { workload: "hall", started: 300 };
  const large = { agents: { cpus: 64, memory: "64Gi" } };
  play(eager, { steps: [large, apply("hall", 300), { expect }] });
  assert.ok(catchUp.mock.calls.some(({ result }) => result === 128 * FUEL.newRow));
});

test("a workload that has read another is tended when that one changes", () => {
  const follower = lamps({
    tend(work) {
      const leader = work.seat.workload("Lamp/leader");
      const count = leader && work.name !== "leader" ? work.seat.tasksOf(leader).length : 0;
      Slots.count(work.spec.count + count).keep(work);
    },
  });
  const expect = { workload: "hall", running: 3 };
  play(follower, { steps: [agents, apply("hall", 0), apply("leader", 3), { expect }] });
});

test("nothing is done of a call that ends in a UserError", () => {
  const torn = lamps({
    tend() {},
    calls: {
      dim(work) {
        work.kept("dimmed", s.boolean()).set(true);
        throw new UserError("it is too dark");
      },
    },
    queries: { dimmed: (work) => work.kept("dimmed", s.boolean()).get() ?? false },
  });
  const steps = [
    apply("hall"),
    { call: { verb: "dim", arguments: { name: "hall" }, error: "it is too dark" } },
    { query: { verb: "dimmed", arguments: { name: "lamp/hall" }, answer: false } },
  ];
  play(torn, { steps });
});

test("a launch whose kept value has no room rests until it has", () => {
  const bulky = lamps({
    tend(work) {
      if (work.tasks.length > 0 || work.start([0]).started.length === 0) return;
      work.kept("launched", s.string()).set("x".repeat(600));
    },
  });
  const steps = [
    { agents: { count: 1 } },
    apply("a"),
    apply("b"),
    { expect: { workload: "b", started: 0, says: "remove workloads" } },
    { remove: "a" },
    { expect: { workload: "b", started: 1 } },
  ];
  play(bulky, { limits: { state: "1Ki" }, steps });
});

test("a message to a task that has ended does not undo a hearing", () => {
  const polite = lamps({
    tend(work) {
      if (work.tasks.length === 0) work.start([0, 1]);
      work.say({ health: "healthy", message: `heard ${work.kept("heard", s.boolean()).get()}` });
    },
    hear(work) {
      work.kept("heard", s.boolean()).set(true);
      for (const task of work.tasks) work.send(task, "thanks");
    },
  });
  const steps = [
    agents,
    apply("hall"),
    { exit: { task: "hall.0", code: 0 } },
    { say: { task: "hall.1", body: 5 } },
    { expect: { workload: "hall", says: "heard true" } },
  ];
  play(polite, { steps });
});

test("slots that wait together do so with the priority of the first start", () => {
  const ranked = lamps({
    tend(work) {
      if (work.tasks.length > 0) return;
      const priorities = work.name === "urgent" ? [9, -9] : [0];
      priorities.forEach((priority, slot) => work.start([slot], demand().priority(priority)));
    },
  });
  const large = ["usual", "urgent"].map((name) => ({
    apply: { kind: "Lamp", name, spec: { resources: { cpus: 4 } } },
  }));
  const expect = { workload: "urgent", slots: [0] };
  play(ranked, { steps: [...large, { agents: { count: 1 } }, { expect }] });
});

/**
 * @param {unknown} asked
 * @param {string} question
 * @param {object} about
 */
function ask(asked, question, about) {
  const scheduler = schedulerOf(asked, /** @type {any} */ ({}), String);
  return JSON.parse(scheduler.ask(question, JSON.stringify({ kind: "Lamp", spec: {}, ...about })));
}

test("a kind tells the variables that it gives", () => {
  /** @param {Kind<typeof spec, {}>["variables"]} variables */
  const told = (variables) => ask(lamps({ tend() {}, variables }), "variables", { template: "" });
  assert.deepEqual(told(undefined), { variables: [] });
  assert.deepEqual(told(["RANK"]), { variables: ["RANK"] });
  assert.deepEqual(told(({ count }) => [`PEER_${count}`]), { variables: ["PEER_1"] });
  const unreadable = { spec: { count: "two" } };
  assert.throws(() => ask(lamps({ tend() {} }), "variables", unreadable), /cannot be read/);
});

test("a change is checked where what was before can be read", () => {
  const growing = lamps({
    tend() {},
    validate: () => [{ field: ["a/b", 0], message: "is odd" }],
    *validateChange({ count }, before) {
      if (count !== before.count) yield { field: "count", message: "cannot change" };
    },
  });
  /** @param {object} [before] */
  const problems = (before) => ask(growing, "validate", { before }).problems;
  const odd = { pointer: "/a~1b/0", message: "is odd" };
  assert.deepEqual(problems({ count: 2 }), [odd, { pointer: "/count", message: "cannot change" }]);
  for (const before of [undefined, {}, { count: "two" }]) assert.deepEqual(problems(before), [odd]);
});

test("kept values are migrated once and never backwards, and a new workload needs none", () => {
  const feeder = lamps({
    keptForm: 2,
    migrate(work, from) {
      const seeds = work.kept("seeds", s.integer());
      seeds.set((seeds.get() ?? 1) * 10 ** (2 - from));
    },
    tend() {},
    calls: {
      // As another version would have left it.
      plant(work, { args }) {
        work.kept("seeds", s.integer()).set(3);
        work.kept("#form", s.integer()).set(s.object({ form: s.integer() }).parse(args).form);
      },
    },
    queries: { seeds: (work) => work.kept("seeds", s.integer()).get() ?? 0 },
  });
  const seeds = { verb: "seeds", arguments: { name: "hall" } };
  /** @param {number} form */
  const plant = (form) => ({ verb: "plant", arguments: { name: "hall", form } });
  const steps = [
    apply("hall"),
    { query: { ...seeds, answer: 0 } },
    { call: plant(1) },
    apply("hall", 2),
    { query: { ...seeds, answer: 30 } },
    { call: plant(3) },
    { expect: { workload: "hall", health: "Degraded", says: "has form 3" } },
    { query: { ...seeds, error: "has form 3" } },
    { call: { ...plant(2), error: "has form 3" } },
  ];
  play(feeder, { steps });
});

// Its heaps grow tenfold with a migration, and each look copies the first ones.
const barns = framework({ name: "barns", version: "1" }).kind("Barn", {
  spec: {
    heaps: s.integer({ default: 1 }),
    copies: s.integer({ default: 0 }),
    straw: s.integer({ default: 0 }),
    isStuck: s.boolean({ default: false }),
  },
  keptForm: 1,
  migrate(work) {
    for (let heap = 0; heap < work.spec.heaps; heap++) {
      const seeds = work.kept(`heap${heap}`, s.integer());
      seeds.set(10 * (seeds.get() ?? 1));
    }
    work.kept("straw", s.string()).set("x".repeat(work.spec.straw));
    if (work.spec.isStuck) throw new UserError("is stuck");
  },
  tend(work) {
    const seeds = work.kept("heap0", s.integer()).get() ?? 0;
    for (let at = 0; at < work.spec.copies; at++) work.kept(`copy${at}`, s.integer()).set(seeds);
    work.say({ health: "healthy", message: `has ${seeds} seeds` });
  },
  calls: { age: (work) => work.kept("#form", s.integer()).set(0) },
});
const barn = (spec = {}, name = "a") => ({ apply: { kind: "Barn", name, spec } });
const age = (name = "a") => ({ call: { verb: "age", arguments: { name } } });
/** @param {string} words */
const says = (words) => ({ expect: { workload: "a", says: words } });

test("a migration may fill a turn, and the look has the next", () => {
  const steps = [barn({ heaps: 13, copies: 6 }), age(), says("has 10 seeds")];
  play(barns, { limits: { operations: 16 }, steps });
});

test("nothing holds of a migration that fails", () => {
  const stuck = [barn({ isStuck: true }), age(), says("is stuck")];
  play(barns, { steps: [...stuck, barn(), says("has 10 seeds")] });
});

test("a migration waits until the state has room", () => {
  const large = { straw: 40_000 };
  const full = [barn(large, "b"), age("b"), barn(large), age(), says("quota in this")];
  const steps = [...full, { remove: "b" }, says("has 10 seeds")];
  play(barns, { limits: { state: "64Ki" }, steps });
});

test("what is written separately goes over what the turn has written before", () => {
  /** @param {Pick<Work, "kept">} work */
  const seeds = (work) => work.kept("seeds", s.integer());
  const eater = lamps({
    tend: (work) => void work.separately(() => seeds(work).set(0)),
    calls: { feed: (work) => seeds(work).set(3) },
    queries: { seeds: (work) => seeds(work).get() },
  });
  const hall = { arguments: { name: "hall" } };
  const query = { verb: "seeds", ...hall, answer: 0 };
  play(eater, { steps: [apply("hall"), { call: { verb: "feed", ...hall } }, { query }] });
});

test("agents that are gone are let go", () => {
  const numbers = [1, 2, 3, 4, 5];
  const mayfly = lamps({
    tend(work) {
      assert.ok(numbers.filter((id) => work.seat.agent(id)).length < 4);
      Slots.count(1).keep(work);
    },
  });
  const one = { agents: { count: 1 } };
  const steps = numbers.flatMap((number) => [one, { wait: "10s" }, { lose: `m${number}` }]);
  play(mayfly, { steps: [apply("hall"), ...steps] });
});

test("a row has JSON, and one that has gone shows no cells of a later one", () => {
  /** @type {Task | undefined} */
  let first;
  const watched = lamps({
    tend(work) {
      first ??= work.tasks[0];
      Slots.count(work.spec.count).keep(work);
      if (work.tasks[0]?.isWorking) assert.match(JSON.stringify(work.tasks), /"state":"running"/);
    },
  });
  play(watched, { steps: [agents, apply("hall"), apply("hall", 0), apply("hall")] });
  assert.equal(first?.isLive, false);
});

test("a map of the seat is gone through in the order of its keys", () => {
  const mapped = lamps({ tend() {} }).call("fill", (seat) => {
    const map = seat.state("watts", s.integer());
    ["b", "a"].forEach((key, place) => map.set(key, place));
    return [...map, map.has("b"), map.has("c")];
  });
  const answer = [["a", 1], ["b", 0], true, false];
  play(mapped, { steps: [apply("hall"), { call: { verb: "fill", answer } }] });
});

test("an alarm that has rung is set again where the clock went back before the look", () => {
  const alarms = new Alarms();
  alarms.follow(1, undefined, 100);
  assert.deepEqual(alarms.take(100), [1]);
  alarms.follow(1, 100, 100);
  assert.equal(alarms.next, 100);
});

test("many alarms ring in their order, however they were moved", () => {
  const alarms = new Alarms();
  for (let id = 1; id <= 20; id++) alarms.follow(id, undefined, 100 - id);
  alarms.follow(19, 81, undefined);
  alarms.follow(1, 99, 82);
  assert.deepEqual(alarms.take(82), [20, 1, 18]);
  assert.equal(alarms.take(100).length, 16);
  assert.equal(alarms.next, undefined);
});

test("pauses grow by the factor up to the longest", () => {
  const usual = new Backoff();
  const pauses = [3, 1, 2, 1000, 2 ** 32].map((attempts) => usual.pause(attempts));
  assert.deepEqual(pauses, [1322, 1000, 1150, 300_000, 300_000]);
  assert.equal(new Backoff({ initial: 1, max: 10 }).pause(3), 3);
  assert.equal(new Backoff({ factor: 1 }).pause(2 ** 32), 1000);
});

test("a schema fills in defaults, reads quantities, and says where a value is wrong", () => {
  const schema = s.object({
    every: s.duration({ default: "1m30s" }),
    sizes: s.record(s.array(s.bytes())),
    backoff: s.backoff(),
  });
  const { every, sizes, backoff } = schema.parse({ sizes: { a: ["2Ki"] } });
  assert.deepEqual([every, sizes, backoff.max], [90_000, { a: [2048] }, ms("5m")]);
  assert.throws(() => schema.parse({}), { message: "/sizes: is missing" });
  assert.throws(() => schema.parse({ sizes: { "a/b": ["2"] } }), /\/sizes\/a~1b\/0: write a size/);
  assert.throws(() => schema.parse({ sizes: {}, backoff: { max: "5ms" } }), /\/backoff\/max: must/);
});

test("offers that nobody takes are not read, nor refusals that nobody asks for", (t) => {
  const fickle = lamps({
    tend(work) {
      if (work.workload.name === "hall") Slots.count(1).keep(work);
      else if (work.kept("asked", s.boolean()).set(true)) work.start([0]);
    },
  });
  // All that is said to Kelson goes through a port.
  const { mock } = t.mock.method(MessagePort.prototype, "postMessage");
  /** @type {(table: string, page: number) => boolean} */
  const isRead = (table, page) =>
    mock.calls.some((it) => `${it.arguments[0]}`.includes(`.${table}","arguments":[${page}]`));
  play(fickle, { steps: [agents, apply("attic")] });
  assert.deepEqual([isRead("offers", 0), isRead("offer-demands", 0)], [false, true]);
  play(fickle, { steps: [agents, { refuse: 1 }, apply("hall")] });
  assert.deepEqual([isRead("refusal-details", 0), isRead("refusals", 1)], [false, true]);
});

test("a look writes over a hearing, and does not undo it by what it forgets", () => {
  /**
   * @param {Pick<Work, "kept">} work
   * @param {string} name
   */
  const kept = (work, name) => work.kept(name, s.string());
  const race = lamps({
    tend(work) {
      if (kept(work, "race").get() === "won") kept(work, "race").set("over");
      Slots.count(kept(work, "race").get() ? 0 : 12).keep(work);
    },
    hear(work) {
      kept(work, "race").set("won");
      kept(work, "winner").set("known");
      for (const task of work.tasks) work.kill(task, "replaced");
    },
    queries: { result: (work) => ["race", "winner"].map((name) => kept(work, name).get()) },
  });
  const steps = [
    // The kernel still knows the last ten tasks that were forgotten.
    { agents: { cpus: 11 } },
    { apply: { kind: "Lamp", name: "a", spec: { resources: { cpus: 1 } } } },
    { agents: { cpus: 1 } },
    { lose: "m1" },
    { say: { task: "a.11", body: 7 } },
    { query: { verb: "result", arguments: { name: "a" }, answer: ["over", "known"] } },
  ];
  play(race, { steps });
});
