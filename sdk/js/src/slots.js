// Keeps a task running in each of some slots: restarts with pauses, rolls new versions out, moves
// tasks off agents that are drained, and says how that goes. Every SDK decides the same here.

import { Backoff, isForgiven } from "./backoff.js";
import { whole } from "./errors.js";
import { FUEL } from "./fuel.js";
import { amountOf } from "./quantity.js";
import { soundSince } from "./rows.js";
import { unreadyOf } from "./seat.js";
import { LAST_SLOT } from "./starts.js";

/** @import { ById } from "./ids.js" */
/** @import { Task } from "./rows.js" */
/** @import { How, Rolling, SlotsReport, Start, Status } from "./types.js" */
/** @import { Work } from "./work.js" */

/**
 * The slot of an agent, and whether anything is done about it now.
 * @typedef {{ slot: number, agent: number, isOpen: boolean }} Pinned
 */

/**
 * What one slot holds.
 * @typedef {object} Held
 * @property {boolean} [hasFresh] Whether it has a task that is as it should be.
 * @property {Task} [stale] One that is to be replaced.
 * @property {Task} [lastTry] The youngest that has ended, where it ran the version that is wanted.
 * @property {boolean} [isEnding]
 * @property {boolean} [isProved]
 * @property {boolean} [isStaleWorking]
 * @property {boolean} [isAway] Whether it counts against what may be away.
 */

/**
 * The slots that something may be done about.
 * @typedef {object} Survey
 * @property {number} settled How many have one proved task and nothing else to them.
 * @property {Start[]} starts The others,
 * @property {Held[]} helds and what each of them holds.
 * @property {number} [blocked] The first slot whose successor cannot be placed.
 * @property {Task[]} silent New tasks on agents that cannot be reached. They count as away: it may
 *   be the new version that has cut their agents off.
 */

/** From which try in a row on a slot counts as failing. */
const FAILING = 3;
/** After a healthy life of this many ms, a crash loop is over. */
const STEADY = 60_000;
/** When to check a blocked replacement again, in ms. Freed capacity triggers no turn. */
const RETRY = 30_000;
/** Bits of `suitable-flags`. */
const [OPEN, NO_FREE, NO_IN_PLACE, NOT_ALL_IN_PLACE, NOT_ALL_FREE] = [1, 2, 4, 8, 16];
/** A successor fits nowhere, only if no other one is waiting, or along with all others. */
const [NOWHERE, ALONE, ALWAYS] = [0, 1, 2];
/** A slot that never had room does not count as away. @type {Held} */
const EMPTY = {};
/** A slot whose only task has yet to prove healthy. @type {Held} */
const STARTING = { hasFresh: true, isAway: true };
const USUAL_BACKOFF = new Backoff();
/** @type {Rolling} */
const USUAL_ROLLING = { maxUnavailable: 0, maxSurge: 0, minHealthyTime: 5000 };

/** Slots that are to have one task each. Begin with `Slots.count` or `Slots.perAgent`. */
export class Slots {
  #size;
  #pinned;
  #backoff = USUAL_BACKOFF;
  #rolling = USUAL_ROLLING;
  /** @type {((slot: number) => How | undefined) | undefined} */
  #options;

  /**
   * @private
   * @param {number} size
   * @param {Pinned[]} [pinned]
   */
  constructor(size, pinned) {
    this.#size = size;
    this.#pinned = pinned;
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
   * @param {Work} work
   */
  static perAgent(work) {
    const agents = work.suitableAgents();
    const pinned = agents.map(({ agent, isOpen }) => ({ slot: agent, agent, isOpen }));
    if ((agents.at(-1)?.agent ?? 0) > LAST_SLOT) renumber(pinned, work);
    return new Slots(pinned.length, pinned);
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
      work.spend(this.#size * FUEL.slot);
      const survey = this.#survey(work);
      const waiting = this.#start(this.#roll(survey, work), work);
      const report = this.#report(survey, waiting, work);
      work.say(report.status);
      return report;
    });
  }

  /**
   * Goes through slots and tasks side by side.
   * @param {Work} work
   */
  #survey(work) {
    /** @type {Survey} */
    const survey = { settled: 0, starts: [], helds: [], silent: [] };
    const { tasks } = work;
    const unready = unreadyOf(work.seat);
    const { templateId } = work.workload;
    const pinned = this.#pinned;
    const size = this.#size;
    const all = tasks.length;
    const canMove = !pinned && !work.template.hasVolumes;
    const { minHealthyTime } = this.#rolling;
    const provedSince = work.now - minHealthyTime;
    let unprovedSince = Infinity;
    let weeded = 0;
    let next = 0;
    for (let place = 0; place < size; place++) {
      const own = pinned?.[place];
      const slot = own ? own.slot : place;
      while (next < all && tasks[next].slot < slot) clear(tasks[next++], work);
      const from = next;
      while (next < all && tasks[next].slot === slot) next++;
      if (own && !own.isOpen) {
        const task = cutOff(tasks.slice(from, next), work);
        if (task) survey.silent.push(task);
        continue;
      }
      if (from === next) {
        survey.starts.push(own ?? slot);
        survey.helds.push(EMPTY);
        continue;
      }
      // Most slots have one task, sound or ended, and this tells for a third of the fuel of `weed`.
      const only = next - from > 1 ? undefined : tasks[from];
      const since = only && !unready[only.agent] && only.attempts <= FAILING && soundSince(only);
      let held;
      if (!since) {
        held = only?.hasEnded
          ? { lastTry: only.templateId === templateId ? only : undefined, isAway: true }
          : weed(work, from, next, templateId, canMove, minHealthyTime);
      } else if (only.templateId !== templateId) {
        held = { stale: only, isStaleWorking: since < Infinity, isAway: since === Infinity };
      } else if (since > provedSince) {
        held = STARTING;
        if (since < unprovedSince) unprovedSince = since;
      } else {
        survey.settled += 1;
        continue;
      }
      weeded += next - from;
      if (held) {
        survey.starts.push(own ?? slot);
        survey.helds.push(held);
      } else {
        survey.settled += 1;
      }
    }
    if (unprovedSince < Infinity) work.wakeAt(unprovedSince + minHealthyTime);
    work.spend(weeded * FUEL.unsettledSlot);
    while (next < all) clear(tasks[next++], work);
    return survey;
  }

  /**
   * Ends the tasks that may be replaced now; gives the slots that are to start one.
   * @param {Survey} survey
   * @param {Work} work
   */
  #roll(survey, work) {
    const { starts, helds, silent } = survey;
    if (helds.length === 0) return [];
    const { maxSurge, maxUnavailable, minHealthyTime } = this.#rolling;
    const { hasVolumes, hasFixedPort } = work.template;
    let surge = hasVolumes || hasFixedPort ? 0 : amountOf(maxSurge, this.#size, Math.ceil);
    let away = Math.max(amountOf(maxUnavailable, this.#size, Math.floor), surge === 0 ? 1 : 0);
    away -= silent.length;
    surge -= silent.length;
    for (const held of helds) {
      if (held === EMPTY) continue;
      if (held.isAway) away -= 1;
      if ((held.hasFresh ? 1 : 0) + (held.stale ? 1 : 0) + (held.isEnding ? 1 : 0) > 1) surge -= 1;
    }
    const { now } = work;
    /** @type {((task: Task) => number) | undefined} */
    let fitOf;
    /** @type {boolean | undefined} */
    let isPending;
    const mayStop = (/** @type {Task} */ task) => {
      fitOf ??= successors(work, !!this.#pinned);
      isPending ??= helds.some((it) => it.isAway && !it.hasFresh && !isRestarted(it.stale, work));
      const fit = fitOf(task);
      if (fit === NOWHERE) survey.blocked ??= task.slot;
      const isAllowed = fit === ALWAYS || (fit === ALONE && !isPending);
      isPending ||= isAllowed;
      return isAllowed;
    };
    // A task that restarts in place is not given up for a version that has yet to work.
    const isOnTrial = () => helds.some((it) => !it.isProved && (it.hasFresh || it.lastTry));
    let nextTry = Infinity;
    const due = starts.filter((_, place) => {
      const held = helds[place];
      if (held === EMPTY) return true;
      const { stale, lastTry } = held;
      const isEmpty = !held.hasFresh && !held.isEnding;
      if (stale) {
        if (!isReachable(stale, work)) return false;
        const mustStop = held.isAway
          ? !isRestarted(stale, work) || (!isOnTrial() && mayStop(stale))
          : held.isProved || (isEmpty && away > 0 && mayStop(stale) && away-- > 0);
        if (mustStop) {
          work.kill(stale, "replaced");
          return false;
        }
      }
      if (!isEmpty || (stale && surge-- <= 0)) return false;
      const at = lastTry ? this.#backoff.retryAt(lastTry, minHealthyTime) : now;
      if (at > now && at < nextTry) nextTry = at;
      return at <= now;
    });
    if (nextTry < Infinity) work.wakeAt(nextTry);
    if (survey.blocked !== undefined) work.wakeAt(now - (now % RETRY) + RETRY);
    return due;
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

  /**
   * @param {Survey} survey
   * @param {number[]} waiting
   * @param {Work} work
   * @returns {SlotsReport}
   */
  #report({ settled, starts, helds, silent, blocked }, waiting, work) {
    const open = settled + helds.length;
    let healthy = settled;
    let stale = 0;
    /** @type {number | undefined} */
    let away = silent[0]?.slot;
    /** @type {Task | undefined} */
    let failing;
    for (let place = 0; place < helds.length; place++) {
      const held = helds[place];
      if (held === EMPTY) continue;
      if (held.isAway) away ??= slotOf(starts[place]);
      if (held.stale) stale += 1;
      if (held.isProved) healthy += 1;
      if (!failing && held.lastTry && isLooping(held.lastTry)) failing = held.lastTry;
    }

    let message = `${healthy} of ${open} tasks are healthy`;
    if (stale > 0) {
      message += `, ${stale} to be replaced`;
      if (away !== undefined) message += ` once ${work.name}.${away} is healthy`;
    }
    if (waiting.length > 0) message += `, ${waiting.length} waiting for ${work.template.shape}`;
    if (this.#size > open) {
      message += `; unreachable or draining agents skipped: ${this.#size - open}`;
    }
    /** @type {Status["health"]} */
    let health = "progressing";
    let reason = "";
    if (failing) {
      const what = failing.state === "finished" ? "ended" : "failed";
      const times = failing.attempts - (failing.isLive ? 1 : 0);
      const end = work.seat.endOf(failing) ?? "";
      message += `; ${work.name}.${failing.slot} has ${what} ${times} times in a row: `;
      message += end;
      health = "degraded";
      reason = "CrashLoop";
    } else if (blocked !== undefined) {
      message += `; ${work.name}.${blocked} keeps running: no capacity for a successor of `;
      message += work.template.shape;
      health = "degraded";
      reason = "Unplaceable";
    } else if (waiting.length > 0) {
      reason = "Waiting";
    } else if (healthy < open || stale > 0) {
      reason = "Starting";
    } else if (open === 0 && this.#size > 0) {
      reason = "NoAgent";
    } else if (open === 0 && this.#pinned) {
      message = "no agent is eligible";
      health = "healthy";
      reason = "NoAgent";
    } else {
      health = "healthy";
    }
    const rollout = health === "healthy" ? "complete" : "progressing";
    return { status: { health, rollout, reason, message }, healthy, stale, waiting };
  }
}

/**
 * Ends what no slot may hold of the tasks `from` up to `to`, and forgets what nobody needs to see.
 * Gives nothing for a slot that is settled.
 * @param {Work} work
 * @param {number} from
 * @param {number} to
 * @param {number} templateId
 * @param {boolean} canMove
 * @param {number} minHealthyTime
 * @returns {Held | undefined}
 */
function weed(work, from, to, templateId, canMove, minHealthyTime) {
  const { tasks, seat } = work;
  const unready = unreadyOf(seat);
  /** @type {Task | undefined} */
  let fresh, stale, ended;
  let isEnding = false;
  for (let place = to - 1; place >= from; place--) {
    let task = tasks[place];
    if (task.hasEnded) {
      if (ended) work.forget(task);
      ended ??= task;
      continue;
    }
    if (!task.isLive) {
      isEnding = true;
      continue;
    }
    const agent = unready[task.agent] ? seat.agent(task.agent) : undefined;
    if (task.health === "unhealthy" && agent?.isReachable !== false) {
      work.kill(task, "unhealthy");
      isEnding = true;
      continue;
    }
    const hasToGo = canMove && (task.deadline !== undefined || agent?.state === "draining");
    const isFresh = task.templateId === templateId && !hasToGo;
    const younger = isFresh ? fresh : stale;
    if (younger) {
      // The one that works stays.
      const isBetter = task.isWorking && !younger.isWorking;
      work.kill(isBetter ? younger : task, "replaced");
      if (!isBetter) task = younger;
      isEnding = true;
    }
    if (isFresh) fresh = task;
    else stale = task;
  }
  const since = fresh?.isWorking && isReachable(fresh, work) ? fresh.healthySince : undefined;
  const isProved = since !== undefined && work.hasPassed(minHealthyTime, since);
  const mayCrashAgain =
    isProved &&
    (fresh?.attempts ?? 0) > FAILING &&
    ended?.healthySince !== undefined &&
    ended.stateSince - ended.healthySince >= minHealthyTime &&
    !work.hasPassed(STEADY, since);
  const isSteady = isProved && !mayCrashAgain;
  if (isSteady && ended) work.forget(ended);
  const keepsRestarting =
    (fresh?.attempts ?? 0) > FAILING &&
    isRestarted(fresh, work) &&
    (since === undefined || !work.hasPassed(STEADY, since));
  if (isSteady && !stale && !isEnding && !keepsRestarting) return undefined;
  const isStaleWorking = stale !== undefined && stale.isWorking && isReachable(stale, work);
  const lastEnded = !isSteady && ended?.templateId === templateId ? ended : undefined;
  const lastTry = keepsRestarting ? fresh : lastEnded;
  const isAway = !isProved && !isStaleWorking;
  return { hasFresh: !!fresh, stale, lastTry, isEnding, isProved, isStaleWorking, isAway };
}

/**
 * The youngest new task of a slot, where it is lost or cannot be reached.
 * @param {Task[]} tasks
 * @param {Work} work
 */
function cutOff(tasks, work) {
  const task = tasks.filter((it) => it.templateId === work.workload.templateId).at(-1);
  return task?.state === "lost" || (task?.isLive && !isReachable(task, work)) ? task : undefined;
}

/**
 * Ends or forgets a task of a slot that is not wanted.
 * @param {Task} task
 * @param {Work} work
 */
function clear(task, work) {
  if (task.hasEnded) work.forget(task);
  else if (task.isLive) work.kill(task, "scaledDown");
}

/**
 * Gives slots to agents whose numbers are too high to be one: that of their task or volumes, or
 * the highest that is free.
 * @param {Pinned[]} pinned
 * @param {Work} work
 */
function renumber(pinned, work) {
  /** @type {ById<number>} */
  const own = {};
  /** @type {ById<boolean>} */
  const taken = {};
  for (const { slot, agent } of [...work.volumes(), ...work.tasks]) {
    if (agent !== undefined) own[agent] = slot;
    taken[slot] = true;
  }
  for (const { agent } of pinned) taken[agent] = true;
  let free = LAST_SLOT;
  for (const it of pinned) {
    if (it.agent <= LAST_SLOT) continue;
    while (taken[free]) free -= 1;
    it.slot = own[it.agent] ?? free--;
  }
  pinned.sort((one, other) => one.slot - other.slot);
  work.spend(pinned.length * FUEL.unsettledSlot);
}

/**
 * An agent that was never seen is taken to be reachable.
 * @param {Task} task
 * @param {Work} work
 */
function isReachable({ agent }, { seat }) {
  return !unreadyOf(seat)[agent] || seat.agent(agent)?.isReachable !== false;
}

/**
 * Whether a live task has been restarted in place.
 * @param {Task | undefined} task
 * @param {Work} work
 */
function isRestarted(task, { seat }) {
  return !!task && !!seat.endOf(task);
}

/** @param {Task} ended */
function isLooping(ended) {
  return ended.attempts >= FAILING && !isForgiven(ended, 0);
}

/** @param {Start} start */
function slotOf(start) {
  return typeof start === "number" ? start : start.slot;
}

/**
 * Reads the kernel's capacity estimate. Returns a function that rates the successor of a task.
 * @param {Work} work
 * @param {boolean} isPerAgent
 * @returns {(task: Task) => number}
 */
function successors(work, isPerAgent) {
  const flags = work.suitableFlags();
  /** @type {(agent: number, none: number, notAll: number) => number} */
  const fit = (agent, none, notAll) => {
    if ((flags[agent] & (OPEN | none)) !== OPEN) return NOWHERE;
    return flags[agent] & notAll ? ALONE : ALWAYS;
  };
  /** Two are enough, since one may be the task's own. @type {number[]} */
  const free = [];
  for (const agent in flags) if (fit(+agent, NO_FREE, 0) && free.push(+agent) === 2) break;
  const homes = new Map(work.volumes().map((it) => [it.slot, it.agent]));
  return ({ slot, agent, deadline }) => {
    work.spend(FUEL.unsettledSlot);
    const here = fit(agent, NO_IN_PLACE, NOT_ALL_IN_PLACE);
    if (homes.has(slot)) return homes.get(slot) ? here : NOWHERE;
    if (isPerAgent) return here;
    const others = free.map((it) => (it === agent ? NOWHERE : fit(it, NO_FREE, NOT_ALL_FREE)));
    return Math.max(deadline === undefined ? here : NOWHERE, ...others);
  };
}
