// What is wanted of one turn, and the account of what it may still say.

import { FUEL } from "./fuel.js";
import { byteLength } from "./quantity.js";

/** @import { Context } from "./context.js" */
/** @import { Ids } from "./ids.js" */

/** Places in `outcome.prices`. */
export const PRICE = {
  launch: 0, kill: 1, forget: 2, status: 3, good: 4, quarantine: 5, note: 6, demand: 7, write: 8,
};

/** Launches, kills and forgets of one turn; the rest waits for the next, which comes at once. */
const OPERATIONS = 2000;
/** Operations and bytes that these leave for what cannot be cut: a status, notes, some state. */
const SPARE_OPERATIONS = 8;
const SPARE_BYTES = 4096;
/** So many of them are asked for even where the fuel is taken to be gone, to get somewhere. */
const LEAST_OPERATIONS = 100;
/** Bytes of state that are left for the place at which the next turn goes on. */
const PLACE_BYTES = 32;

/**
 * The functions of `outcome` in the order in which they are called. Launches go before forgets, so
 * that the kernel still sees what a slot has been through when it counts attempts.
 */
const ORDER = /** @type {const} */ ([
  "setGoodGeneration", "quarantine", "kill", "launchEnvironment", "launchResources", "launch",
  "forget", "setStatus", "note", "reply", "send",
]);
const IN_COLUMNS = ["kill", "launchEnvironment", "launchResources", "launch", "forget"];

/** @typedef {(typeof ORDER)[number]} Wish */

/**
 * A turn is made of steps: a call, a hearing, a look. What one asks for is held here, so that it
 * can be taken back whole where the turn cannot hold it.
 */
export class Turn {
  /** The group of what is asked for now. */
  group = 0;
  /** Whether the step that goes on has left something out. */
  isCut = false;
  /**
   * The writes of the step that goes on; no text: a deletion.
   * @type {Map<string, { group: number, text: string | null, bytes: number }>}
   */
  writes = new Map();
  /** @type {{ wish: Wish, row: unknown[] }[]} */
  #wishes = [];
  #used = { bytes: 0, operations: 0, launches: 0, writes: 0, written: 0 };
  /** Where the step that goes on has begun. */
  #mark = { wishes: 0, topics: 0, used: this.#used };
  /** The keys that have crossed in another group than 0. @type {Set<string> | undefined} */
  #grouped;
  /** The tasks that are ended or forgotten in such a group. @type {Ids} */
  #named = {};
  #groups = 0;
  #context;
  #prices;
  #bytes;
  #operations;
  #cuttable;

  /** @param {Context} context */
  constructor(context) {
    const { outcome } = context.treaty;
    const operations = outcome.operationsLeft();
    this.#context = context;
    this.#prices = outcome.prices();
    this.#bytes = outcome.bytesLeft();
    this.#operations = operations;
    this.#cuttable = Math.min(OPERATIONS, operations - Math.min(SPARE_OPERATIONS, operations >> 1));
  }

  get bytesLeft() {
    return this.#bytes - this.#used.bytes;
  }

  /** Whether nothing was asked for yet: what does not fit now never will. */
  get isEmpty() {
    return this.#used.bytes === 0;
  }

  /** @param {number} row One of `PRICE`. */
  price(row) {
    return this.#prices[row];
  }

  /** Gives a group that nothing is in yet. */
  newGroup() {
    return ++this.#groups;
  }

  /**
   * The group in which a task is ended or forgotten.
   * @param {number} task
   */
  groupAbout(task, isForgotten = false) {
    if (this.group !== 0) this.#named[task] = task;
    // Group 0 comes first, and a group that names a forgotten task is refused.
    else if (isForgotten && task in this.#named) return this.newGroup();
    return this.group;
  }

  /** Whether so many more operations of those that can wait fit, with so many bytes beside. */
  hasRoom(count = 1, bytes = 0) {
    const used = this.#used;
    const needed = count * this.#prices[PRICE.launch] + bytes + SPARE_BYTES;
    return used.operations + count <= this.#cuttable && used.bytes + needed <= this.#bytes;
  }

  /** Whether an empty turn would have room for them. */
  couldHold(count = 1, bytes = 0) {
    const needed = count * this.#prices[PRICE.launch] + bytes + SPARE_BYTES;
    return count <= this.#cuttable && needed <= this.#bytes;
  }

  /** Whether there is room and fuel. Where not, the step is cut: all else that can wait does. */
  takes(count = 1, bytes = 0) {
    this.isCut ||= !this.hasRoom(count, bytes);
    this.isCut ||= this.#context.spent > FUEL.turn && this.#used.operations >= LEAST_OPERATIONS;
    return !this.isCut;
  }

  /**
   * Whether the deletion of a key fits; where not, the step is cut.
   * @param {string} key
   */
  takesDeletion(key) {
    this.isCut ||= !this.#holdsWrites(1, byteLength(key));
    return this.takes();
  }

  /**
   * Asks for an operation.
   * @param {Wish} wish
   * @param {number} price One of `PRICE`.
   * @param {unknown[]} row The arguments of its function, or one row of them.
   * @param {number} bytes What its texts count.
   */
  ask(wish, price, row, bytes = 0) {
    const used = this.#used;
    used.operations += 1;
    used.bytes += this.#prices[price] + bytes;
    this.#context.spent += FUEL.wish;
    this.#wishes.push({ wish, row });
  }

  /**
   * Asks for a launch.
   * @param {number[]} row
   * @param {Extras} extras
   */
  launch(row, { variables, sizes, bytes }) {
    const place = this.#used.launches++;
    if (bytes > 0) {
      const wishes = this.#wishes;
      for (const it of variables) wishes.push({ wish: "launchEnvironment", row: [place, ...it] });
      for (const it of sizes) wishes.push({ wish: "launchResources", row: [place, ...it] });
    }
    this.ask("launch", PRICE.launch, row, bytes);
  }

  /**
   * Writes a pair of the seat's state, or deletes it. Of one step the last write of a key counts.
   * @param {string} key
   * @param {string | null} text
   */
  write(key, text) {
    const used = this.#used;
    const bytes = byteLength(key) + byteLength(text ?? "");
    const before = this.writes.get(key);
    const more = bytes - (before?.bytes ?? 0);
    used.writes += before ? 0 : 1;
    used.written += more;
    used.bytes += more + (before ? 0 : this.#prices[PRICE.write]);
    this.#context.spent += FUEL.wish + bytes * FUEL.byte;
    this.writes.set(key, { group: this.group, text, bytes });
  }

  /** Begins a step in a group of its own. */
  begin() {
    this.group = this.newGroup();
    this.isCut = false;
    const topics = this.#context.topics.written.length;
    this.#mark = { wishes: this.#wishes.length, topics, used: { ...this.#used } };
  }

  /** By how much the step that goes on has the seat's state grow; 0 where that fits. */
  stateNeeded() {
    if (this.writes.size === 0) return 0;
    const { state } = this.#context.treaty;
    const left = state.bytesLeft();
    const writes = [...this.writes];
    if (writes.reduce((sum, [, { bytes }]) => sum + bytes, 0) <= left) return 0;
    let growth = 0;
    for (const [key, { text, bytes }] of writes) {
      const before = state.get(key);
      growth += text === null ? 0 : bytes;
      growth -= before === null ? 0 : byteLength(key) + byteLength(before);
    }
    return growth > left ? growth : 0;
  }

  /** Whether the turn holds all that was asked for, and the place to go on at. */
  get holdsAll() {
    const { operations, bytes } = this.#used;
    const place = this.#prices[PRICE.write] + PLACE_BYTES;
    if (operations > this.#operations || bytes + place > this.#bytes) return false;
    return this.writes.size === 0 || this.#holdsWrites(0, 0);
  }

  /** Whether the step that goes on launches something in its own group. */
  get isLaunching() {
    return this.#wishes.some(({ wish, row }) => wish === "launch" && row[0] === this.group);
  }

  /** Takes back all of the step that goes on. */
  undo() {
    const { wishes, topics, used } = this.#mark;
    this.#wishes.length = wishes;
    this.#used = { ...used };
    this.writes.clear();
    this.#context.topics.written.length = topics;
  }

  /** Ends a step: its writes cross, so that those after it read them from the kernel. */
  end() {
    this.group = 0;
    if (this.writes.size === 0) return;
    const { state } = this.#context.treaty;
    for (const [key, { group, text }] of this.writes) {
      // Group 0 is carried out first, so an earlier write of this turn would go over it.
      const own = group === 0 && this.#grouped?.has(key) ? this.newGroup() : group;
      if (own !== 0) (this.#grouped ??= new Set()).add(key);
      if (text === null) state.delete(own, key);
      else state.set(own, key, text);
    }
    this.writes.clear();
  }

  /** Ends a step and begins another. */
  next() {
    this.end();
    this.begin();
  }

  /** Hands all operations to the kernel. */
  flush() {
    if (this.#wishes.length === 0) return;
    /** @type {Partial<Record<Wish, unknown[][]>>} */
    const byWish = {};
    for (const { wish, row } of this.#wishes) (byWish[wish] ??= []).push(row);
    for (const wish of ORDER) {
      const rows = byWish[wish];
      if (!rows) continue;
      const call = /** @type {(...words: unknown[]) => void} */ (
        this.#context.treaty.outcome[wish]
      );
      if (IN_COLUMNS.includes(wish)) call(...rows[0].map((_, at) => rows.map((row) => row[at])));
      else for (const row of rows) call(...row);
    }
  }

  /**
   * @param {number} count
   * @param {number} bytes
   */
  #holdsWrites(count, bytes) {
    const { writes, written } = this.#used;
    const most = this.#context.limits["state-writes"];
    return writes + count < this.#operations && written + bytes + PLACE_BYTES <= most;
  }
}

/**
 * What a launch gives to its task, and the bytes that this counts.
 * @typedef {{ variables: [string, string][], sizes: [string, number][], bytes: number }} Extras
 */
