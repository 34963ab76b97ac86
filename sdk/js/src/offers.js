// The offers of a turn, which stay columns until tasks are to start from them.

import { TABLE } from "./columns.js";
import { FUEL } from "./fuel.js";

/** @import { Context } from "./context.js" */
/** @import { ById, Ids } from "./ids.js" */
/** @import { Tables } from "./treaty.js" */

/** A demand key ends in one of this many tags. */
const TAGS = 8;
/** The first key of demand that is pinned to one agent. */
const PINNED = 2 ** 52;

/**
 * Room for `count` tasks of a row of demand on one agent.
 * @typedef {{ id: number, agent: number, count: number }} Offer
 */

/**
 * Rows of a page that lie side by side and are for one workload. `columns` fetches the page once.
 * @typedef {{ generation: number[], columns: () => ReturnType<Tables["offers"]> }} Page
 * @typedef {{ page: Page, from: number, to: number }} Run
 */

/**
 * Finds which workloads have offers, and where those are.
 * @param {Context} context
 */
export function findOffers(context) {
  const { tables } = context.treaty;
  /** @type {ById<Run[]>} */
  const offers = {};
  /** @type {Ids} */
  const offered = {};
  for (let number = 0; number < tables.pages(TABLE.offers); number++) {
    const { workload, generation } = tables.offerDemands(number);
    /** @type {ReturnType<Tables["offers"]> | undefined} */
    let columns;
    const page = { generation, columns: () => (columns ??= tables.offers(number)) };
    for (let from = 0, to = 0; from < workload.length; from = to) {
      const id = workload[from];
      while (workload[++to] === id);
      offered[id] = id;
      (offers[id] ??= []).push({ page, from, to });
    }
    context.spent += workload.length * FUEL.knownRow;
  }
  return { offers, offered };
}

/**
 * For how many tasks there is room.
 * @param {Run[]} runs
 */
export function roomOf(runs) {
  let room = 0;
  for (const { page, from, to } of runs) {
    const { count } = page.columns();
    for (let row = from; row < to; row++) room += count[row];
  }
  return room;
}

/**
 * Names a demand row among those of its workload.
 * @param {number} generation
 * @param {number} tag
 * @param {number} agent 0 for any.
 */
export function nameOf(generation, tag, agent) {
  return `${generation}/${tag}/${agent}`;
}

/**
 * Makes the offers, by the name of the row of demand that they answer.
 * @param {Run[]} runs
 */
export function offersOf(runs) {
  /** @type {Map<string, Offer[]>} */
  const offers = new Map();
  for (const { page, from, to } of runs) {
    const { offer, key, agent, count } = page.columns();
    const { generation } = page;
    // Adjacent rows usually answer the same demand, whose name is costly to build.
    for (let row = from; row < to; ) {
      const demand = key[row];
      const isPinned = demand >= PINNED;
      const first = generation[row];
      const name = nameOf(first, demand % TAGS, isPinned ? agent[row] : 0);
      const alike = offers.get(name) ?? [];
      offers.set(name, alike);
      do alike.push({ id: offer[row], agent: agent[row], count: count[row] });
      while (++row < to && !isPinned && key[row] === demand && generation[row] === first);
    }
  }
  return offers;
}
