// One seat's scheduler: from rows, calls and messages to the author's functions.

import { focus } from "./ambient.js";
import { Cluster } from "./cluster.js";
import { Context } from "./context.js";
import { StateFull, UserError, settled } from "./errors.js";
import { FUEL } from "./fuel.js";
import { ascending } from "./ids.js";
import { fetchRefusals, readCalls, readMessages } from "./inbox.js";
import { ownersOf, prefixOf } from "./kept.js";
import { checkForm, migrate } from "./migration.js";
import { byteLength, sentence } from "./quantity.js";
import { Mismatch } from "./schema.js";
import { Seat } from "./seat.js";
import { templateOf } from "./template.js";
import { Tending, notScheduled } from "./tending.js";
import { PRICE, Turn } from "./turn.js";
import { KILL_REASONS, Work } from "./work.js";

/** @import { Declared } from "./framework.js" */
/** @import { Run } from "./offers.js" */
/** @import { Known, Look, Memo } from "./look.js" */
/** @import { Workload } from "./rows.js" */
/** @import { Tender } from "./tending.js" */
/** @import { Treaty } from "./treaty.js" */
/** @import { Call, Document, Kind, Query } from "./types.js" */

/** @typedef {{ now: number, seed: number, number: number }} Moment */

const REMOVED = KILL_REASONS.indexOf("removed");
/** Stands for the answer to a call for which a migration has left no room. */
const NOT_YET = Symbol();

/**
 * Assumes: the kernel drops an instance after a void turn, so that what is cached here is what the
 * kernel holds.
 */
export class Instance {
  #declared;
  #treaty;
  #cluster;
  #tending;
  /** Whether any form was kept at the restore. Where not, kinds of form 0 need read none. */
  #hasForms;
  /** The configuration as it is written, and once it was asked for as it is read. */
  #config = /** @type {{ text: string, value?: unknown }} */ ({ text: "" });

  /**
   * Reads all rows.
   * @param {Declared} declared
   * @param {Treaty} treaty
   */
  constructor(declared, treaty) {
    this.#declared = declared;
    this.#treaty = treaty;
    this.#cluster = new Cluster([...declared.kinds.keys()]);
    this.#cluster.fetch(treaty.tables);
    this.#cluster.catchUp();
    const { owners, hasForms } = ownersOf(treaty);
    this.#tending = new Tending(treaty, owners);
    this.#hasForms = hasForms;
    if (declared.config) this.#config = { text: treaty.tables.config() };
  }

  /** @param {Moment} moment */
  turn(moment) {
    const context = new Context(this.#treaty, this.#cluster, moment);
    const seat = new Seat(context, () => this.#readConfig());
    context.turn = new Turn(context);
    this.#cluster.fetch(this.#treaty.tables);
    context.spent += this.#cluster.catchUp(FUEL.turn);
    const heard = readMessages(context);
    fetchRefusals(context);
    this.#followConfig(context);
    this.#tending.begin(context);
    // Messages come once and calls again, so messages have the first claim to the turn's room.
    this.#hear(context, seat, heard);
    const isMoreToDo = this.#cluster.isBehind || !this.#answerCalls(context, seat);
    /** @type {Tender} */
    const tender = {
      tend: (workload, known, offers) => this.#tend(context, seat, workload, known, offers),
      clearAway: (id) => this.#clearAway(context, seat, id),
    };
    this.#tending.finish(context, tender, isMoreToDo);
    context.end();
  }

  /**
   * @param {Moment} moment
   * @param {Query} query
   */
  query(moment, query) {
    const context = new Context(this.#treaty, this.#cluster, moment);
    const seat = new Seat(context, () => this.#readConfig());
    const own = this.#declared.queries.get(query.verb);
    if (own) return settled(query.verb, own(seat, query));
    const workload = this.#named(query.args);
    const { kind } = this.#kindOf(workload);
    const answer = verbOf(kind.queries, query.verb);
    checkForm(context, kind, workload.id);
    return settled(query.verb, answer(this.#handle(context, seat, workload), query));
  }

  /**
   * @param {Context} context
   * @param {Seat} seat
   * @param {Workload} workload
   * @param {Known | undefined} known
   * @param {Run[] | undefined} offers
   * @returns {Memo}
   */
  #tend(context, seat, workload, known, offers) {
    /** @type {Look | undefined} */
    let look;
    try {
      look = { workload, known: this.#know(context, workload, known), isTending: true, offers };
      focus(workload);
      const { kind } = this.#kindOf(workload);
      if (!this.#migrate(context, seat, kind, workload)) context.turn.isCut = true;
      else settled("tend", kind.tend(new Work(context, seat, look)));
    } catch (error) {
      if (!(error instanceof UserError)) throw error;
      if (!look) return { status: notScheduled(workload, error.message) };
      look.status = notScheduled(workload, error.message);
      if (error instanceof StateFull) look.needed = error.needed;
    }
    // It is remembered until the next look, and offers are for this turn alone.
    if (offers) look.offers = look.offersByName = undefined;
    return look;
  }

  /**
   * Ends and drops all that is left of a workload that was removed.
   * @param {Context} context
   * @param {Seat} seat
   * @param {number} id
   */
  #clearAway(context, seat, id) {
    const { turn, cluster, treaty } = context;
    focus(cluster.workloads[id]);
    const { onRemoved } = this.#declared;
    try {
      const kept = seat.keptOf.bind(seat, { id });
      settled("onRemoved", onRemoved?.({ id, seat, kept: /** @type {any} */ (kept) }));
    } catch (error) {
      // There is nobody left to tell, and the seat is not to stand still for it.
      if (!(error instanceof UserError)) throw error;
      treaty.log.write(2, sentence(`onRemoved: ${error.message}`));
    }
    for (const task of cluster.tasksOf(id)) {
      if (!task.hasEnded && !task.isLive) continue;
      if (!turn.takes()) break;
      if (task.hasEnded) turn.ask("forget", PRICE.forget, [0, task.id]);
      else turn.ask("kill", PRICE.kill, [0, task.id, REMOVED]);
    }
    const keys = treaty.state.list(prefixOf(id), "");
    for (const key of keys) {
      if (!turn.takesDeletion(key)) break;
      turn.write(key, null);
      context.topics.written.push(key);
    }
    // There may be more than one list holds.
    turn.isCut ||= keys.length > 0;
  }

  /**
   * @param {Context} context
   * @param {Seat} seat
   * @param {ReturnType<typeof readMessages>} heard
   */
  #hear(context, seat, { messages, senders }) {
    for (const id of ascending(senders)) {
      const workload = context.cluster.workloads[id];
      if (!workload || workload.isGone) continue;
      this.#tending.stir(id);
      const { kind } = this.#kindOf(workload);
      if (!kind.hear) continue;
      const own = messages[id] ?? [];
      for (const message of own) message.body = context.parse(message.body);
      context.turn.begin();
      try {
        // Messages cannot wait for room: they come again only where the turn gets full.
        if (!this.#migrate(context, seat, kind, workload)) context.turn.next();
        settled("hear", kind.hear(this.#handle(context, seat, workload), own));
      } catch (error) {
        // A task that talks nonsense is not to void the turns of all others.
        if (!(error instanceof UserError)) throw error;
        context.treaty.log.write(2, sentence(`hear of ${workload.name}: ${error.message}`));
      }
      this.#tending.endStep(context);
    }
  }

  /**
   * Returns whether the turn had room for all calls.
   * @param {Context} context
   * @param {Seat} seat
   */
  #answerCalls(context, seat) {
    const { turn } = context;
    for (const [id, call] of readCalls(context)) {
      if (!turn.isEmpty && (!turn.hasRoom() || context.spent > FUEL.turn)) return false;
      turn.begin();
      /** @type {(tag: "ok" | "err", val: string) => void} */
      const reply = (tag, val) => {
        context.spent += val.length * FUEL.byte;
        turn.ask("reply", PRICE.note, [turn.group, id, { tag, val }], byteLength(val));
      };
      let isLeft = false;
      try {
        const answer = settled(call.verb, this.#answer(context, seat, call));
        if (answer === NOT_YET) isLeft = true;
        else reply("ok", JSON.stringify(answer) ?? "null");
      } catch (error) {
        if (!(error instanceof UserError)) throw error;
        turn.undo();
        reply("err", sentence(error.message));
      }
      if (!turn.holdsAll) {
        turn.undo();
        isLeft = !turn.isEmpty;
        if (!isLeft) reply("err", "output exceeds the limits of one turn");
      }
      this.#tending.endStep(context);
      if (isLeft) return false;
    }
    return true;
  }

  /**
   * @param {Context} context
   * @param {Seat} seat
   * @param {Call} call
   */
  #answer(context, seat, call) {
    focus(undefined);
    const own = this.#declared.calls.get(call.verb);
    if (own) return own(seat, call);
    const workload = this.#named(call.args);
    const { kind } = this.#kindOf(workload);
    const answer = verbOf(kind.calls, call.verb);
    this.#tending.stir(workload.id);
    if (!this.#migrate(context, seat, kind, workload)) return NOT_YET;
    return answer(this.#handle(context, seat, workload), call);
  }

  /**
   * Migrates where that is due, and returns whether there is room for what is to follow. A
   * migration that the turn cannot hold stays the step that goes on, for the caller to take back.
   * @param {Context} context
   * @param {Seat} seat
   * @param {Kind<any, any>} kind
   * @param {Workload} workload
   */
  #migrate(context, seat, kind, workload) {
    if (!kind.keptForm && !this.#hasForms) return true;
    const handle = () => this.#handle(context, seat, workload);
    if (!migrate(context, kind, workload.id, handle)) return true;
    const { turn } = context;
    if (!turn.holdsAll) return false;
    // It has a group to itself: the rest of this turn writes the new form, whatever is refused.
    turn.next();
    return turn.hasRoom() && context.spent <= FUEL.turn;
  }

  /**
   * A workload as verbs and `hear` get it.
   * @param {Context} context
   * @param {Seat} seat
   * @param {Workload} workload
   * @returns {Work<any, any>}
   */
  #handle(context, seat, workload) {
    const known = this.#know(context, workload, this.#tending.knownOf(workload.id));
    context.spent += FUEL.look + context.cluster.sizeOf(workload.id) * FUEL.task;
    focus(workload);
    return new Work(context, seat, { workload, known, isTending: false });
  }

  /**
   * Reads the newest specification of a workload, unless that is the one that is known.
   * @param {Context} context
   * @param {Workload} workload
   * @param {Known | undefined} known
   * @returns {Known}
   */
  #know(context, workload, known) {
    const { id, generation } = workload;
    // An autoscaled count changes within a generation.
    if (known?.generation === generation && !this.#kindOf(workload).kind.autoscales) return known;
    const text = this.#treaty.tables.workloadSpec(id, generation);
    if (text === null) throw new UserError("its specification is missing");
    const whole = context.parse(text);
    context.spent += FUEL.spec;
    try {
      const spec = this.#kindOf(workload).schema.parse(whole);
      return { generation, spec, template: templateOf(whole) };
    } catch (error) {
      if (!(error instanceof Mismatch)) throw error;
      throw new UserError(`its specification cannot be read at '${error.pointer}': ${error.fault}`);
    }
  }

  /** @param {Workload} workload */
  #kindOf(workload) {
    const found = this.#declared.kinds.get(workload.kind);
    if (!found) throw new UserError("its kind is not defined by this framework");
    return found;
  }

  /**
   * The workload that the arguments of a verb name: `{"name": "Job/backup"}`, or without its kind.
   * @param {unknown} args
   */
  #named(args) {
    const asked = /** @type {Document | null} */ (args)?.name;
    if (typeof asked !== "string") {
      throw new UserError('no such verb, or it requires a workload: {"name": "NAME"}');
    }
    const slash = asked.indexOf("/");
    const kind = asked.slice(0, Math.max(slash, 0)).toLowerCase();
    const name = asked.slice(slash + 1);
    const kinds = [...this.#declared.kinds.keys()];
    const [workload, other] = kinds
      .filter((it) => kind === "" || it.toLowerCase() === kind)
      .flatMap((it) => this.#cluster.named.get(`${it}/${name}`) ?? []);
    if (other) throw new UserError(`'${name}' is an ambiguous name: write KIND/${name}`);
    if (workload) return workload;
    throw new UserError(`there is no ${kinds.join(" or ")} '${asked}' in this namespace`);
  }

  /**
   * Has all workloads looked at where the framework's configuration is another.
   * @param {Context} context
   */
  #followConfig(context) {
    if (!this.#declared.config) return;
    const text = this.#treaty.tables.config();
    if (text === this.#config.text) return;
    this.#config = { text };
    const ids = Object.values(this.#cluster.present);
    for (const id of ids) this.#tending.stir(id);
    context.spent += ids.length * FUEL.due;
  }

  /** The kernel fills in no defaults here, and says null where there is none. */
  #readConfig() {
    const schema = this.#declared.config;
    if (!schema) return {};
    try {
      return (this.#config.value ??= schema.parse(JSON.parse(this.#config.text) ?? {}));
    } catch (error) {
      if (!(error instanceof Mismatch)) throw error;
      throw new UserError(`cannot read the Framework's config: ${error.message}`);
    }
  }
}

/**
 * @template T
 * @param {Record<string, T> | undefined} verbs
 * @param {string} verb
 */
function verbOf(verbs, verb) {
  if (verbs && Object.hasOwn(verbs, verb)) return verbs[verb];
  throw new UserError(`there is no verb '${verb}'`);
}
