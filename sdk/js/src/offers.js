// The offers of a turn, which stay columns until tasks are to start from them.

import { FUEL } from "./fuel.js";
import { nameOfOffer } from "./stated.js";

/** @import { Context } from "./context.js" */
/** @import { ById, Ids } from "./ids.js" */
/** @import { Tables } from "./treaty.js" */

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
  for (let number = 0; ; number++) {
    const { workload, generation } = tables.offerDemands(number);
    if (workload.length === 0) return { offers, offered };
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
 * Makes the offers, by the name of the row of demand that they answer.
 * @param {Run[]} runs
 */
export function offersOf(runs) {
  /** @type {Map<string, Offer[]>} */
  const offers = new Map();
  for (const { page, from, to } of runs) {
    const { offer, key, agent, count } = page.columns();
    for (let row = from; row < to; row++) {
      const name = nameOfOffer(page.generation[row], key[row], agent[row]);
      const one = { id: offer[row], agent: agent[row], count: count[row] };
      const others = offers.get(name);
      if (others) others.push(one);
      else offers.set(name, [one]);
    }
  }
  return offers;
}
