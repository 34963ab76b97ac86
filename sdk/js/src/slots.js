// Keeps a task running in each of some slots, by requesting the steps of `tables.slot-plan`.

import { Backoff } from "./backoff.js";
import { whole } from "./errors.js";
import { FUEL } from "./fuel.js";
import { LAST_SLOT } from "./starts.js";
import { HEALTHS, KILL_REASONS, ROLLOUTS, contextOf } from "./work.js";

/** @import { Task } from "./rows.js" */
/** @import { Amount, How, KillReason, Rolling, SlotsReport, Start } from "./types.js" */
/** @import { Work } from "./work.js" */

/** Bits of the plan's `options`. */
const [PER_AGENT, UNAVAILABLE_IS_PERCENT, SURGE_IS_PERCENT] = [1, 2, 4];
const [HAS_VOLUMES, HAS_FIXED_PORT] = [8, 16];
/** The `action` of a plan that is not a reason to kill. */
const FORGET = 4;
/** componentize-qjs takes a u32 as a signed number. */
const MAX_U32_ARGUMENT = 2 ** 31 - 1;
const USUAL_BACKOFF = new Backoff();
/** @type {Rolling} */
const USUAL_ROLLING = { maxUnavailable: 0, maxSurge: 0, minHealthyTime: 5000 };

/** Slots that are to have one task each. Begin with `Slots.count` or `Slots.perAgent`. */
export class Slots {
  #size;
  #isPerAgent;
  #backoff = USUAL_BACKOFF;
  #rolling = USUAL_ROLLING;
  /** @type {((slot: number) => How | undefined) | undefined} */
  #options;

  /**
   * @private
   * @param {number} size
   * @param {boolean} [isPerAgent]
   */
  constructor(size, isPerAgent) {
    this.#size = size;
    this.#isPerAgent = isPerAgent;
  }

  /**
   * The slots 0 to `count` - 1, on whichever agents.
   * @param {number} count
   */
  static count(count) {
    return new Slots(whole("the count of slots", count, LAST_SLOT + 1));
  }

  /**
   * A slot on each agent that suits the workload, whose kind says `perAgent: true`. It has the
   * agent's number, where that is a million at the most.
   * @param {Work} work Not read: `keep` finds the agents.
   */
  static perAgent(work) {
    void work;
    return new Slots(0, true);
  }

  /**
   * With these pauses before a slot is tried again.
   * @param {Backoff} backoff
   */
  backoff(backoff) {
    this.#backoff = backoff;
    return this;
  }

  /**
   * With this pace of a rollout. A version that does not work stops it, with as many tasks away as
   * may be.
   * @param {Partial<Rolling>} rolling
   */
  rolling(rolling) {
    this.#rolling = { ...USUAL_ROLLING, ...rolling };
    return this;
  }

  /** Changes nothing: a working task is always kept while its successor cannot be placed. */
  guarded() {
    return this;
  }

  /**
   * With this demand for starts, or with the one that a function gives for each slot. Slots for
   * which it gives the same object are started in one go.
   * @param {How | ((slot: number) => How | undefined)} options
   */
  startWith(options) {
    this.#options = typeof options === "function" ? options : () => options;
    return this;
  }

  /**
   * Does what is to be done now, ends the tasks of all other slots, and says the status. Each of
   * its operations stands alone: one that is refused holds up no other.
   * @param {Work} work
   * @returns {SlotsReport}
   */
  keep(work) {
    return work.separately(() => {
      const { treaty, cluster } = contextOf(work);
      const plan = this.#plan(work);
      work.spend(plan.fuel[0] + (plan.task.length + plan.slot.length) * FUEL.slot);
      for (let row = 0; row < plan.task.length; row++) {
        const task = /** @type {Task} */ (cluster.tasks[plan.task[row]]);
        const action = plan.action[row];
        const reason = /** @type {KillReason} */ (KILL_REASONS[action]);
        if (!(action === FORGET ? work.forget(task) : work.kill(task, reason))) break;
      }
      for (const at of plan.wakeAt) work.wakeAt(at);
      const starts = this.#isPerAgent
        ? Array.from(plan.slot, (slot, row) => ({ slot, agent: plan.agent[row] }))
        : Array.from(plan.slot);
      const waiting = this.#start(starts, work);
      const row = treaty.tables.slotStatus(work.workload.id, waiting.length, work.template.shape);
      const status = /** @type {SlotsReport["status"]} */ ({
        health: HEALTHS[row.health[0]],
        rollout: ROLLOUTS[row.rollout[0]],
        reason: row.reason[0],
        message: row.message[0],
      });
      work.say(status);
      return { status, healthy: row.healthy[0], stale: row.stale[0], waiting };
    });
  }

  /**
   * Asks the host for the next steps.
   * @param {Work} work
   */
  #plan(work) {
    const { maxUnavailable, maxSurge, minHealthyTime } = this.#rolling;
    const { initial, factor, max } = this.#backoff;
    const options =
      (this.#isPerAgent ? PER_AGENT : 0) |
      (typeof maxUnavailable === "string" ? UNAVAILABLE_IS_PERCENT : 0) |
      (typeof maxSurge === "string" ? SURGE_IS_PERCENT : 0) |
      (work.template.hasVolumes ? HAS_VOLUMES : 0) |
      (work.template.hasFixedPort ? HAS_FIXED_PORT : 0);
    return contextOf(work).treaty.tables.slotPlan(
      work.workload.id,
      this.#size,
      options,
      numberIn(maxUnavailable),
      numberIn(maxSurge),
      clamp(minHealthyTime),
      clamp(initial),
      clamp(Math.round(factor * 1000), MAX_U32_ARGUMENT),
      clamp(max),
    );
  }

  /**
   * Returns the slots that wait.
   * @param {Start[]} starts
   * @param {Work} work
   */
  #start(starts, work) {
    if (starts.length === 0) return [];
    if (!this.#options) return work.start(starts).waiting;
    /** @type {Map<How | undefined, Start[]>} */
    const alike = new Map();
    for (const start of starts) {
      const options = this.#options(slotOf(start));
      const others = alike.get(options);
      if (others) others.push(start);
      else alike.set(options, [start]);
    }
    return [...alike].flatMap(([options, some]) => work.start(some, options).waiting);
  }
}

/** @param {Start} start */
function slotOf(start) {
  return typeof start === "number" ? start : start.slot;
}

/**
 * The count or the percentage of an amount.
 * @param {Amount} amount
 */
function numberIn(amount) {
  return clamp(typeof amount === "string" ? parseInt(amount, 10) : amount, MAX_U32_ARGUMENT);
}

/**
 * Rounds a setting up to an integer that the host accepts.
 * @param {number} value
 */
function clamp(value, limit = Number.MAX_SAFE_INTEGER) {
  return Math.min(Math.max(Math.ceil(value), 0), limit);
}
