// One look at one workload: what there is of it, and all that can be wanted for it.

import { Demand } from "./demand.js";
import { numberOf, whole } from "./errors.js";
import { FUEL } from "./fuel.js";
import { refusalsOf } from "./inbox.js";
import { byteLength, sentence } from "./quantity.js";
import { start, volumesOf } from "./starts.js";
import { PRICE } from "./turn.js";

/** @import { Context } from "./context.js" */
/** @import { Look } from "./look.js" */
/** @import { Task, Workload } from "./rows.js" */
/** @import { Schema } from "./schema.js" */
/** @import { Seat } from "./seat.js" */
/** @import * as types from "./types.js" */

export const HEALTHS = ["healthy", "progressing", "degraded", "suspended"];
export const ROLLOUTS = ["progressing", "complete", "rolledBack", "paused"];
export const KILL_REASONS = ["replaced", "scaledDown", "removed", "unhealthy"];
const MESSAGE_BYTES = 4096;

/**
 * Gives `Slots` the imports and the rows.
 * @type {(work: Work) => Context}
 */
export let contextOf;

/**
 * One look at one workload, whose specification is an `S`; `C` is the framework's configuration.
 *
 * Each look says anew all that is wanted: tasks to start, a wake-up. What it starts, ends, forgets
 * and keeps becomes true together or not at all. What a turn has no room for is left out, and the
 * workload is looked at again at once.
 * @template [S=unknown]
 * @template [C=unknown]
 */
export class Work {
  #context;
  #look;

  static {
    contextOf = (work) => work.#context;
  }

  /**
   * @param {Context} context
   * @param {Seat<C>} seat
   * @param {Look} look
   */
  constructor(context, seat, look) {
    this.#context = context;
    this.#look = look;
    /** All beyond this workload: other workloads, agents, state, limits. @readonly */
    this.seat = seat;
    /** Its row: id, generations and so on. @readonly @type {Workload} */
    this.workload = look.workload;
    /** The fields of its newest specification. @readonly */
    this.spec = /** @type {S} */ (look.known.spec);
    /**
     * Its tasks, ended ones included, by slot and then by age.
     * @readonly
     * @type {readonly Task[]}
     */
    this.tasks = context.cluster.tasksOf(look.workload.id).slice();
  }

  /** Its name. */
  get name() {
    return this.workload.name;
  }

  /** What its specification says of tasks. */
  get template() {
    return this.#look.known.template;
  }

  /** The framework's `spec.config`, with its defaults. */
  get config() {
    return this.seat.config;
  }

  /** Cluster time in ms. It only goes forward: durations count by it. */
  get now() {
    return this.#context.now;
  }

  /** Wall time in ms since 1970, for calendars; it may go back. */
  get wall() {
    return this.#context.wall;
  }

  /**
   * What was refused of it and its tasks in the last turn.
   * @returns {readonly types.Refusal[]}
   */
  get refusals() {
    return refusalsOf(this.#context).byWorkload[this.workload.id] ?? [];
  }

  /**
   * The whole specification of one of the last ten generations, `run` and `resources` included.
   * @returns {types.Document | undefined}
   */
  wholeSpec(generation = this.workload.generation) {
    const { tables } = this.#context.treaty;
    const text = tables.workloadSpec(this.workload.id, whole("generation", generation));
    return text === null ? undefined : this.#context.parse(text);
  }

  /** The slots that have volumes, each with the only agent that will do; absent: none for now. */
  volumes() {
    const homes = volumesOf(this.#context, this.workload.id, this.workload.generation);
    return Object.keys(homes).map((slot) => ({ slot: +slot, agent: homes[+slot] || undefined }));
  }

  /** The agents that meet its constraints, in order, each with whether it takes tasks now. */
  suitableAgents() {
    const { id, generation } = this.workload;
    /** @type {{ agent: number, isOpen: boolean }[]} */
    const agents = [];
    for (;;) {
      const after = agents.at(-1)?.agent ?? 0;
      const page = this.#context.treaty.tables.suitableAgents(id, generation, 0, after);
      if (page.agent.length === 0) return agents;
      page.agent.forEach((agent, row) => {
        agents.push({ agent, isOpen: (page.suitableFlags[row] & 1) !== 0 });
      });
      this.spend(page.agent.length * FUEL.knownRow);
    }
  }

  /** The `suitable-flags` of each agent that meets its constraints, with the capacity estimate. */
  suitableFlags() {
    const { id, generation } = this.workload;
    /** @type {Record<number, number>} */
    const flags = {};
    for (let after = 0; ; ) {
      const page = this.#context.treaty.tables.suitableAgents(id, generation, 0, after);
      if (page.agent.length === 0) return flags;
      page.agent.forEach((agent, row) => {
        flags[agent] = page.suitableFlags[row];
        after = agent;
      });
      this.spend(page.agent.length * FUEL.knownRow);
    }
  }

  /**
   * Has tasks started in these slots, the most urgent first: now where there is room, and else in a
   * later look that says the same. Nobody checks whether a slot has a task already.
   * @param {readonly types.Start[]} slots
   * @param {types.How} how
   */
  start(slots, how = {}) {
    const options = how instanceof Demand ? how.options : how;
    return start(this.#context, this.#tending("start"), slots, options);
  }

  /**
   * Ends a task. Returns whether the turn had room for that.
   * @param {Task} task
   * @param {types.KillReason} reason
   */
  kill(task, reason) {
    const { turn } = this.#context;
    const id = idOf(task);
    const row = [turn.groupAbout(id), id, numberOf("a reason", KILL_REASONS, reason)];
    if (!this.#takes(0)) return false;
    turn.ask("kill", PRICE.kill, row);
    return true;
  }

  /**
   * Drops an ended task from the rows. Returns whether the turn had room for that.
   * @param {Task} task
   */
  forget(task) {
    const { turn } = this.#context;
    if (!this.#takes(0)) return false;
    const id = idOf(task);
    turn.ask("forget", PRICE.forget, [turn.groupAbout(id, true), id]);
    return true;
  }

  /**
   * Says something to a task, which reads it from its socket: 4,096 bytes of JSON at the most.
   * Returns whether the turn had room for that.
   * @param {Task} task
   * @param {unknown} message
   */
  send(task, message) {
    const { turn } = this.#context;
    const body = JSON.stringify(message) ?? "null";
    const bytes = whole("the bytes of a message", byteLength(body), MESSAGE_BYTES);
    if (!this.#takes(bytes + turn.price(PRICE.note))) return false;
    this.spend(bytes * FUEL.byte);
    const id = idOf(task);
    // That to an ended task is refused, and is not to take along what was heard of it.
    turn.ask("send", PRICE.note, [task.hasEnded ? 0 : turn.group, id, body], bytes);
    return true;
  }

  /**
   * Says how the workload does. What was said before is not said again, and what is said last in
   * one look counts.
   * @param {types.Status} status
   */
  say({ health, rollout, reason = "", message = "" }) {
    rollout ??= health === "healthy" ? "complete" : "progressing";
    numberOf("health", HEALTHS, health);
    numberOf("rollout", ROLLOUTS, rollout);
    const { generation } = this.workload;
    this.#tending("say").status = { generation, health, rollout, reason, message };
  }

  /**
   * Tells people of an event. It is told each time, so call it where something kept changes.
   * @param {string} text
   */
  note(text) {
    const cut = sentence(text);
    this.#context.turn.ask("note", PRICE.note, [this.workload.id, cut], byteLength(cut));
  }

  /** Declares a generation good: what a rollback goes back to. */
  declareGood(generation = this.workload.generation) {
    const { turn } = this.#context;
    const { id, goodGeneration } = this.workload;
    if (whole("generation", generation) === goodGeneration) return;
    turn.ask("setGoodGeneration", PRICE.good, [turn.group, id, generation]);
  }

  /**
   * Gives a generation up: it is not tried again until git changes it.
   * @param {string} reason One word.
   */
  quarantine(reason, generation = this.workload.generation) {
    const { turn } = this.#context;
    const { id, quarantinedGeneration } = this.workload;
    if (whole("generation", generation) === quarantinedGeneration) return;
    const cut = sentence(reason);
    turn.ask("quarantine", PRICE.quarantine, [turn.group, id, generation, cut], byteLength(cut));
  }

  /**
   * Asks for another look at a cluster time in ms; the earliest wins.
   * @param {number} at
   */
  wakeAt(at) {
    const look = this.#tending("wakeAt");
    if (look.wakeAt === undefined || !(at >= look.wakeAt)) look.wakeAt = timeOf(at);
  }

  /**
   * The same by wall time.
   * @param {number | Date} at
   */
  wakeAtWall(at) {
    const look = this.#tending("wakeAtWall");
    look.wakeAtWall = Math.min(look.wakeAtWall ?? Infinity, timeOf(+at));
  }

  /**
   * Whether so many ms have gone by since a cluster time. Where not, there is another look when
   * they have.
   * @param {number} length
   * @param {number} since
   */
  hasPassed(length, since) {
    if (since + length <= this.#context.now) return true;
    this.wakeAt(since + length);
    return false;
  }

  /**
   * A value that is kept under a name until the workload is removed.
   * @template T
   * @param {string} name
   * @param {Schema<T>} schema
   */
  kept(name, schema) {
    return this.seat.keptOf(this.workload, name, schema);
  }

  /**
   * Runs `ask` so that each thing that it asks for stands alone: one that is refused holds up no
   * other.
   * @template T
   * @param {() => T} ask
   */
  separately(ask) {
    const { turn } = this.#context;
    const { group } = turn;
    turn.group = 0;
    try {
      return ask();
    } finally {
      turn.group = group;
    }
  }

  /**
   * Says that this look takes so much more fuel than usual, so that a turn looks at fewer
   * workloads. A round of a simple loop takes about 1,000.
   * @param {number} fuel
   */
  spend(fuel) {
    this.#context.spent += fuel;
  }

  /**
   * Whether one more operation is to be asked for. Only `tend` comes again for what was left out.
   * @param {number} bytes
   */
  #takes(bytes) {
    return !this.#look.isTending || this.#context.turn.takes(1, bytes);
  }

  /** @param {string} method */
  #tending(method) {
    if (this.#look.isTending) return this.#look;
    throw new TypeError(`only tend may call ${method}: store a value and act on it in tend`);
  }
}

/** @param {Task} task */
function idOf(task) {
  if (typeof task?.id !== "number") throw new TypeError(`${task} is not in work.tasks`);
  return task.id;
}

/** @param {number} at */
function timeOf(at) {
  return whole("a time", Math.min(Math.max(Math.ceil(at), 0), Number.MAX_SAFE_INTEGER));
}
