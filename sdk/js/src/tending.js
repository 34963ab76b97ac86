// From turns to workloads and back: which are looked at, and what becomes of their demand,
// statuses and wake-ups.

import { Alarms } from "./alarms.js";
import { STATE_FULL } from "./errors.js";
import { FUEL } from "./fuel.js";
import { ascending, partitionPoint } from "./ids.js";
import { findOffers, roomOf } from "./offers.js";
import { byteLength, sentence } from "./quantity.js";
import { addDemand } from "./starts.js";
import { PRICE } from "./turn.js";
import { TOPIC, Watchers } from "./watchers.js";
import { HEALTHS, ROLLOUTS } from "./work.js";

/** @import { Context } from "./context.js" */
/** @import { ById, Ids } from "./ids.js" */
/** @import { Run } from "./offers.js" */
/** @import { Known, Memo } from "./look.js" */
/** @import { Workload } from "./rows.js" */
/** @import { Treaty } from "./treaty.js" */

/**
 * What is done about one workload.
 * @typedef {object} Tender
 * @property {(workload: Workload, known: Known | undefined, offers?: Run[]) => Memo} tend
 * @property {(id: number) => void} clearAway
 */

/** Where the seat's state has the workload that was looked at last, while others had to wait. */
const PLACE = "place";
const TOO_MUCH = "output exceeds the limits of one turn: raise the Framework's limits";

/**
 * The status of a workload that cannot be tended.
 * @param {Workload} workload
 * @param {string} message
 * @returns {Memo["status"]}
 */
export function notScheduled({ generation }, message) {
  return { generation, health: "degraded", rollout: "paused", reason: "NotScheduled", message };
}

/**
 * Looks after the workloads of one seat, one at a time.
 *
 * Flow: a turn looks at workloads that were offered something, changed, were refused something,
 * have read what changed, or are due by time. Where there is no room for all, those with offers
 * come first, and the others go on in the next turn behind the one that was looked at last.
 * Guarantees: a workload with nothing to do costs nothing, and none starves, however many wait.
 * Caveats: a restored instance says each status once more, which the kernel does not count.
 */
export class Tending {
  /** @type {ById<Memo>} */
  #memos = {};
  /** To be looked at as soon as there is room. @type {Ids} */
  #pending;
  /** Asked for something in the last turn, which may have been refused. @type {number[]} */
  #asked = [];
  /** The topics that the last turn wrote, of which the same holds. @type {string[]} */
  #written = [];
  /** The workload that was looked at last when there was no room for all, or 0. */
  #last;
  /** Whether the next look takes place whatever it costs, so that a large workload gets one. */
  #isLookOwed = false;
  /** Whether there was a look in this turn. */
  #hasLooked = false;
  /** Launch nothing until the state has room for so many bytes. @type {Map<string, number>} */
  #cramped = new Map();
  /** The workloads whose demand this turn replaces. @type {number[]} */
  #tended = [];
  #watchers = new Watchers();
  #byCluster = new Alarms();
  #byWall = new Alarms();

  /**
   * @param {Treaty} treaty
   * @param {Ids} owners The workloads of which something is kept.
   */
  constructor(treaty, owners) {
    this.#last = Number(treaty.state.get(PLACE)) || 0;
    // Some may have been removed while there was no instance.
    this.#pending = owners;
  }

  /**
   * Has a workload looked at.
   * @param {number} id
   */
  stir(id) {
    this.#pending[id] = id;
  }

  /**
   * The specification of a workload as it was last read.
   * @param {number} id
   */
  knownOf(id) {
    return this.#memos[id]?.known;
  }

  /**
   * Finds what is due, at the start of a turn.
   * @param {Context} context
   */
  begin(context) {
    const { cluster } = context;
    const pending = this.#pending;
    const changed = Object.values(cluster.changed);
    let due = changed.concat(this.#byCluster.take(context.now), this.#byWall.take(context.wall));
    if (context.refused.length > 0) {
      due = due.concat(this.#asked);
      for (const topic of this.#written) this.#tell(topic);
    }
    for (const id of due) pending[id] = id;
    context.spent += due.length * FUEL.due;
    if (!this.#watchers.isEmpty) {
      const rows = cluster.changedRows;
      for (const id of changed) this.#tell(TOPIC.tasks(id));
      for (const { kind, name } of rows) this.#tell(TOPIC.workload(`${kind}/${name}`));
      if (rows.length > 0) this.#tell(TOPIC.workloads);
      context.spent += (changed.length + rows.length) * FUEL.knownRow;
    }
    this.#asked = [];
    this.#written = [];
    cluster.settle();
  }

  /**
   * Ends a step of the turn. Returns the workloads that are due by what it wrote, and were not.
   * @param {Context} context
   */
  endStep({ turn, topics }) {
    turn.end();
    const { written } = topics;
    if (written.length === 0) return [];
    topics.written = [];
    this.#written.push(...written);
    return written.flatMap((topic) => this.#tell(topic));
  }

  /**
   * Looks at the workloads that are due, and hands all of the turn to the kernel.
   * @param {Context} context
   * @param {Tender} tender
   * @param {boolean} isMoreToDo Whether the next turn is to come at once in any case.
   */
  finish(context, tender, isMoreToDo) {
    const { turn } = context;
    const { outcome } = context.treaty;
    this.#hasLooked = false;
    // A look at rows that are out of date would start tasks twice.
    const stop = context.cluster.isBehind ? this.#last : this.#lookAtAll(context, tender);
    this.#isLookOwed = stop !== undefined && !this.#hasLooked && !context.cluster.isBehind;
    const last = stop ?? 0;
    if (last !== this.#last) {
      turn.write(PLACE, last === 0 ? null : `${last}`);
      turn.end();
      this.#last = last;
    }
    if (this.#cramped.size > 0) {
      const left = context.treaty.state.bytesLeft();
      for (const [id, needed] of this.#cramped) if (needed <= left) this.stir(+id);
    }
    turn.flush();
    outcome.syncDemand(this.#tended);
    this.#tended = [];
    const isAtOnce = isMoreToDo || stop !== undefined || Object.values(this.#pending).length > 0;
    const at = Math.min(isAtOnce ? context.now : Infinity, this.#byCluster.next ?? Infinity);
    if (at < Infinity) outcome.wakeAt(at);
    const byWall = this.#byWall.next;
    if (byWall !== undefined) outcome.wakeAtWall(byWall);
  }

  /**
   * Returns the workload behind which the next turn goes on, or nothing where all had their look.
   * @param {Context} context
   * @param {Tender} tender
   */
  #lookAtAll(context, tender) {
    this.#isLookOwed ||= context.spent <= FUEL.turn / 8;
    const { offers, offered } = findOffers(context);
    const first = ascending(offered);
    for (const id of first) this.stir(id);
    for (const id of first) {
      if (!this.#lookAt(context, tender, id, offers[id])) return this.#last;
    }
    const begin = this.#last;
    const due = ascending(this.#pending);
    context.spent += due.length * FUEL.due;
    const behind = partitionPoint(due, (id) => id <= begin);
    const line = due.slice(behind).concat(due.slice(0, behind));
    /** @type {(one: number, other: number) => boolean} */
    const isBefore = (one, other) => (one > begin === other > begin ? one < other : one > begin);
    let last = begin;
    for (let place = 0; place < line.length; place++) {
      const id = line[place];
      if (id in offered) continue;
      const stirred = this.#lookAt(context, tender, id);
      if (!stirred) return last;
      last = id;
      // A restored instance looks at all, so these would see the change in this very turn.
      for (const other of stirred) {
        if (!isBefore(id, other)) continue;
        line.splice(partitionPoint(line, (it) => isBefore(it, other)), 0, other);
        context.spent += FUEL.wish;
      }
    }
    return undefined;
  }

  /**
   * Looks at one workload. Returns as `endStep` does, or nothing where the turn has no room.
   * @param {Context} context
   * @param {Tender} tender
   * @param {number} id
   * @param {Run[]} [offers]
   */
  #lookAt(context, tender, id, offers) {
    const { cluster, turn, topics } = context;
    const size = cluster.sizeOf(id);
    // A large one waits for a turn in which it is the first.
    const hasFuel =
      this.#isLookOwed ||
      context.spent + (size + (offers ? 2 * roomOf(offers) : 0)) * FUEL.wish <= FUEL.turn;
    if (!hasFuel || !turn.hasRoom()) return undefined;
    this.#isLookOwed = false;
    this.#hasLooked = true;
    context.spent += FUEL.look + size * FUEL.task;

    // A workload without tasks may have left without a last row.
    const isThere = id in cluster.present && context.treaty.tables.workloadName(id) !== null;
    const workload = isThere ? cluster.workloads[id] : undefined;
    const before = this.#memos[id] ?? {};
    const { bytesLeft } = turn;
    turn.begin();
    topics.read = [];
    /** @type {Memo} */
    let after = {};
    if (workload) after = tender.tend(workload, before.known, offers);
    else tender.clearAway(id);
    if (turn.bytesLeft !== bytesLeft) this.#asked.push(id);
    if (this.#cramped.size > 0) this.#cramped.delete(`${id}`);
    if (after.needed) this.#cramped.set(`${id}`, after.needed);
    const needed = workload ? turn.stateNeeded() : 0;
    if (workload && needed > 0) {
      // Its launches would be refused, wanted anew and offered again, turn after turn.
      if (turn.isLaunching) {
        turn.undo();
        turn.isCut = false;
        after.demand = undefined;
        this.#cramped.set(`${id}`, needed);
      }
      after.status = notScheduled(workload, STATE_FULL);
    }
    say(context, id, before, after);
    if (!turn.holdsAll) {
      turn.undo();
      // Others may watch what a migration has written before.
      this.endStep(context);
      if (!turn.isEmpty) return undefined;
      if (!workload) throw new RangeError("onRemoved exceeds the limits of one turn");
      turn.isCut = false;
      after = { known: after.known, status: notScheduled(workload, TOO_MUCH) };
      say(context, id, before, after);
    }

    if (workload && topics.read.length > 0) after.topics = topics.read;
    // Before its writes are told, so that they do not bring itself another look.
    if (before.topics) this.#watchers.follow(id, before.topics, []);
    const stirred = this.endStep(context);
    if (after.topics) this.#watchers.follow(id, [], after.topics);
    if (!turn.isCut) delete this.#pending[id];
    if (after.demand) {
      addDemand(context, after.demand);
      after.demand = undefined;
    }
    this.#tended.push(id);
    this.#byCluster.follow(id, before.wakeAt, after.wakeAt);
    this.#byWall.follow(id, before.wakeAtWall, after.wakeAtWall);
    if (workload) {
      this.#memos[id] = after;
    } else {
      delete this.#memos[id];
      cluster.release(id);
    }
    return stirred;
  }

  /**
   * Has those looked at that watch a topic; returns those of them that were not due already.
   * @param {string} topic
   */
  #tell(topic) {
    const stirred = this.#watchers.take(topic).filter((id) => !(id in this.#pending));
    for (const id of stirred) this.stir(id);
    return stirred;
  }
}

/**
 * Says the status of a look where it is another than before. It stands alone.
 * @param {Context} context
 * @param {number} id
 * @param {Memo} before
 * @param {Memo} after
 */
function say({ turn }, id, { status: old }, after) {
  const status = (after.status ??= old);
  if (!status) return;
  const { generation, health, rollout } = status;
  const isSame =
    old?.message === status.message &&
    old.generation === generation &&
    old.health === health &&
    old.rollout === rollout &&
    old.reason === status.reason;
  if (isSame) return;
  const reason = sentence(status.reason, 64);
  const message = sentence(status.message);
  const row = [0, id, generation, HEALTHS.indexOf(health), ROLLOUTS.indexOf(rollout)];
  turn.ask("setStatus", PRICE.status, [...row, reason, message], byteLength(reason + message));
}
