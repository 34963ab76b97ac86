// The seat's demand: what is wanted, what the kernel holds of it, and how the difference crosses in
// parts. Keys of demand are made and read here alone.

import { ascending } from "./ids.js";
import { PRICE } from "./turn.js";

/** @import { ById, Ids } from "./ids.js" */
/** @import { DemandColumns, Outcome } from "./treaty.js" */
/** @import { Turn } from "./turn.js" */

/**
 * What rows of demand that come of one `Work.start` have in common.
 * @typedef {object} Terms
 * @property {number} workload
 * @property {number} generation
 * @property {number} manner Bits of `MANNER`.
 * @property {number} placement
 * @property {number} priority
 * @property {number} choices
 * @property {number} min
 * @property {number} until
 */

/**
 * One row of demand; agent 0: any.
 * @typedef {{ key: number, terms: Terms, agent: number, count: number }} Row
 */

/** Tasks that are started in different manners have rows of their own. */
export const MANNER = { sparing: 1, choosing: 2, together: 4 };
const MANNERS = 8;
const GENERATIONS = 1024;
/** From here on keys are of demand that one agent alone will do for. */
const PINNED = 2 ** 52;
/** A demand of at most this many rows is stated anew whole where it has changed. */
const SMALL = 100;
/** How many rows cross in one turn, for the sake of its fuel. */
const MOST_AT_ONCE = 500;

/**
 * Names a row among those of its workload.
 * @param {number} generation
 * @param {number} manner
 * @param {number} agent
 */
export function nameOf(generation, manner, agent) {
  return `${generation}/${manner}/${agent}`;
}

/**
 * Names the row that an offer answers. The key tells, whichever instance has asked for it.
 * @param {number} generation
 * @param {number} key
 * @param {number} agent
 */
export function nameOfOffer(generation, key, agent) {
  return nameOf(generation, key % MANNERS, key >= PINNED ? agent : 0);
}

/**
 * @param {Row | undefined} one
 * @param {Row | undefined} other
 */
function isSame(one, other) {
  if (!one || !other) return one === other;
  const [a, b] = [one.terms, other.terms];
  return (
    one.count === other.count &&
    a.generation === b.generation &&
    a.placement === b.placement &&
    a.priority === b.priority &&
    a.choices === b.choices &&
    a.min === b.min &&
    a.until === b.until
  );
}

export class Stated {
  /** @type {ById<Row>} */
  #wanted = {};
  #size = 0;
  /** Absent while that is not known, as after a restore. @type {ById<Row> | undefined} */
  #held;
  /** The keys of the rows that may differ between the two. @type {Ids} */
  #touched = {};
  #pinned = 0;

  /**
   * Takes what a workload wants now in place of what it wanted before, each by `nameOf`.
   * @param {Map<string, Row> | undefined} before
   * @param {Map<string, Row> | undefined} after
   */
  follow(before, after) {
    before?.forEach(({ key }, name) => {
      if (after?.has(name)) return;
      delete this.#wanted[key];
      this.#touched[key] = key;
      this.#size -= 1;
    });
    after?.forEach((row, name) => {
      const known = before?.get(name);
      const key = (row.key = known ? known.key : this.#newKey(row));
      if (isSame(known, row)) return;
      this.#wanted[key] = row;
      this.#touched[key] = key;
      this.#size += known ? 0 : 1;
    });
  }

  /**
   * Says what the kernel does not hold yet, as far as the turn has room. Returns whether something
   * is left for the next.
   * @param {Outcome} outcome
   * @param {Turn} turn
   */
  send(outcome, turn) {
    const wanted = this.#wanted;
    const isFirst = !this.#held;
    const held = (this.#held ??= {});
    const differing = ascending(this.#touched).filter((key) => !isSame(held[key], wanted[key]));
    if (differing.length === 0 && !isFirst) {
      this.#touched = {};
      return false;
    }
    // As if all were to start together, which costs the most.
    const price = turn.price(PRICE.demand) + turn.price(PRICE.write);
    const room = Math.min(Math.max(Math.floor(turn.bytesLeft / price), 0), MOST_AT_ONCE);
    // Those that end come first.
    const keys = differing.filter((it) => !wanted[it]).concat(differing.filter((it) => wanted[it]));
    const isWhole = !isFirst && this.#size <= Math.min(SMALL, room);
    const sent = isWhole ? keys : keys.slice(0, room);
    /** @type {Row[]} */
    const changes = [];
    for (const key of sent) {
      const row = wanted[key];
      changes.push(row ?? { .../** @type {Row} */ (held[key]), count: 0 });
      if (row) held[key] = row;
      else delete held[key];
    }
    if (isWhole) {
      const all = /** @type {Row[]} */ (Object.values(wanted));
      outcome.demand(...prepare(outcome, all.sort((one, other) => one.key - other.key)));
    } else if (isFirst) {
      outcome.demand(...prepare(outcome, changes));
    } else if (changes.length > 0) {
      outcome.changeDemand(...prepare(outcome, changes));
    }
    this.#touched = {};
    for (const key of keys.slice(sent.length)) this.#touched[key] = key;
    return sent.length < keys.length;
  }

  /** @param {Row} row */
  #newKey({ agent, terms: { workload, generation, manner } }) {
    if (agent !== 0) return PINNED + ++this.#pinned * MANNERS + manner;
    return (workload * GENERATIONS + (generation % GENERATIONS)) * MANNERS + manner;
  }
}

/**
 * Says what must be said of rows before they are stated; gives their columns.
 * @param {Outcome} outcome
 * @param {Row[]} rows
 * @returns {DemandColumns}
 */
function prepare(outcome, rows) {
  /** @type {(some: Row[]) => number[]} */
  const keys = (some) => some.map((row) => row.key);
  /** @type {(some: Row[], field: keyof Terms) => number[]} */
  const column = (some, field) => some.map((row) => row.terms[field]);
  /** @type {(manner: number) => Row[]} */
  const having = (manner) => rows.filter((row) => row.terms.manner & manner);

  const pinned = rows.filter((row) => row.agent !== 0);
  if (pinned.length > 0) outcome.demandAgent(keys(pinned), pinned.map((row) => row.agent));
  const choosing = having(MANNER.choosing);
  if (choosing.length > 0) outcome.demandChoices(keys(choosing), column(choosing, "choices"));
  const gangs = having(MANNER.together);
  if (gangs.length > 0) {
    outcome.demandTogether(keys(gangs), column(gangs, "min"), column(gangs, "until"));
  }
  const sparing = having(MANNER.sparing);
  if (sparing.length > 0) outcome.demandSparing(keys(sparing));
  return [
    keys(rows),
    column(rows, "workload"),
    column(rows, "generation"),
    rows.map(() => 0),
    rows.map((row) => row.count),
    column(rows, "placement"),
    column(rows, "priority"),
  ];
}
