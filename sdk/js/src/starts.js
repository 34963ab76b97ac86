// From slots that want a task to launches and demand.

import { UserError, whole } from "./errors.js";
import { FUEL } from "./fuel.js";
import { ascending } from "./ids.js";
import { nameOf, offersOf } from "./offers.js";
import { place } from "./place.js";
import { byteLength, sentence } from "./quantity.js";
import { PRICE } from "./turn.js";

/** @import { Context } from "./context.js" */
/** @import { ById, Ids } from "./ids.js" */
/** @import { Offer } from "./offers.js" */
/** @import { Look, Terms } from "./look.js" */
/** @import { Extras } from "./turn.js" */
/** @import { Start, Started, StartOptions } from "./types.js" */

export const LAST_SLOT = 1_000_000;
const LAST_AGENT = 2 ** 32 - 1;
/** The fuel of a turn is enough for so many launches, */
const MOST_TOGETHER = 1000;
/** and for so many agents that alone will do; the others are asked for as those get their tasks. */
const MOST_PINNED = 250;
/** Bits of the `options` of `outcome.add-demand`. */
const [PACK, SPARING] = [1, 2];
/** Bits of a demand's tag: tasks that differ in these have rows of their own. */
const TAG = { sparing: 1, choosing: 2, together: 4 };
/** @type {Extras} */
const NO_EXTRAS = { variables: [], sizes: [], bytes: 0 };

/**
 * Launches where there are offers, and wants room for the others.
 * @param {Context} context
 * @param {Look} look
 * @param {readonly Start[]} starts
 * @param {StartOptions} options
 * @returns {Started}
 */
export function start(context, look, starts, options) {
  /** @type {Started} */
  const result = { started: [], waiting: [] };
  if (starts.length === 0) return result;
  const terms = termsOf(look, starts.length, options);
  const { workload, generation } = terms;
  const mayHaveVolumes = look.known.template.hasVolumes || generation !== look.workload.generation;
  const homes = mayHaveVolumes ? volumesOf(context, workload, generation) : {};

  /** @type {ById<number[]>} */
  const slotsOn = {};
  /** @type {Ids} */
  const agents = {};
  const usual = options.agent ?? 0;
  let pinned = 0;
  for (const start of starts) {
    const isPinned = typeof start === "object";
    const slot = whole("a slot", isPinned ? start.slot : start, LAST_SLOT);
    const only = isPinned ? start.agent : usual;
    const home = homes[slot];
    const agent = home ?? only;
    const others = slotsOn[agent];
    if (home === 0 || (only !== 0 && only !== agent)) {
      result.waiting.push(slot);
    } else if (others) {
      others.push(slot);
    } else if (agent !== 0 && pinned++ >= MOST_PINNED) {
      result.waiting.push(slot);
    } else {
      slotsOn[agent] = [slot];
      agents[agent] = agent;
    }
  }
  context.spent += starts.length * FUEL.slot;

  /** @type {{ agents: number[], counts: number[] }} */
  const unmet = { agents: [], counts: [] };
  for (const agent of ascending(agents)) {
    const slots = /** @type {number[]} */ (slotsOn[agent]);
    const name = nameOf(generation, terms.tag, whole("an agent", agent, LAST_AGENT));
    const offers = look.offers && (look.offersByName ??= offersOf(look.offers)).get(name);
    const launched = offers ? launch(context, look, slots, agent, offers, terms, options) : 0;
    for (let at = 0; at < launched; at++) result.started.push(slots[at]);
    for (let at = launched; at < slots.length; at++) result.waiting.push(slots[at]);
    context.spent += FUEL.demand;
    if (launched === slots.length) continue;
    unmet.agents.push(agent);
    unmet.counts.push(slots.length - launched);
  }
  if (unmet.agents.length > 0) (look.demand ??= []).push({ terms, ...unmet });
  return result;
}

/**
 * Passes a look's demand to the host, once the look cannot be undone.
 * @param {Context} context
 * @param {NonNullable<Look["demand"]>} demand
 */
export function addDemand({ treaty }, demand) {
  for (const { terms, agents, counts } of demand) {
    const { workload, generation, tag, options, priority, choices, min, until } = terms;
    treaty.outcome.addDemand(
      workload, generation, tag, agents, counts, options, priority, choices, min, until,
    );
  }
}

/**
 * Reads which slots have volumes, and on which agent; 0: none will do for now.
 * @param {Context} context
 * @param {number} workload
 * @param {number} generation
 */
export function volumesOf(context, workload, generation) {
  /** @type {ById<number>} */
  const homes = {};
  for (let number = 0; ; number++) {
    const page = context.treaty.tables.volumes(workload, generation, 0, number);
    if (page.slot.length === 0) return homes;
    page.slot.forEach((slot, row) => (homes[slot] = page.agent[row]));
    context.spent += FUEL.wish + page.slot.length * FUEL.knownRow;
  }
}

/**
 * @param {Look} look
 * @param {number} count
 * @param {StartOptions} options
 * @returns {Terms}
 */
function termsOf({ workload, known }, count, options) {
  const { generation = workload.generation, priority = 0, choices = 0, together } = options;
  const min = together ? (together.min ?? count) : 0;
  if (min > MOST_TOGETHER) throw tooMany(min);
  return {
    workload: workload.id,
    generation: whole("generation", generation),
    tag:
      (options.sparing ? TAG.sparing : 0) |
      (choices > 0 ? TAG.choosing : 0) |
      (together ? TAG.together : 0),
    options: (known.template.placement === "pack" ? PACK : 0) | (options.sparing ? SPARING : 0),
    priority: whole("priority", priority, 2 ** 31 - 1, -(2 ** 31)),
    choices: whole("choices", choices, 64),
    min: together ? whole("together.min", min, MOST_TOGETHER, 1) : 0,
    until: together ? whole("together.until", together.until ?? 0) : 0,
  };
}

/** @param {number} count */
function tooMany(count) {
  return new UserError(`a gang of ${count} tasks exceeds the limits of one turn`);
}

/**
 * Launches the first slots, as far as offers and the turn have room; returns how many.
 * @param {Context} context
 * @param {Look} look
 * @param {number[]} slots
 * @param {number} agent
 * @param {Offer[]} offers
 * @param {Terms} terms
 * @param {StartOptions} options
 */
function launch(context, look, slots, agent, offers, terms, options) {
  const { turn } = context;
  if (turn.isCut) return 0;
  /** @type {ById<number>} */
  const loads = {};
  // Where one agent alone will do, it does not matter what others have.
  if (agent === 0) {
    for (const task of context.cluster.tasksOf(terms.workload)) {
      if (task.isLive) loads[task.agent] = (loads[task.agent] ?? 0) + 1;
    }
  }
  const needed = Math.min(terms.min, slots.length);
  const places = options.choose
    ? chosen(context, slots, needed, offers, options.choose)
    : place(slots.length, offers, loads, look.known.template.placement);
  context.spent += offers.length * FUEL.unsettledSlot;

  if (places.length < needed) return 0;
  const before = context.spent;
  const extras = slots.slice(0, needed).map((slot) => {
    if (context.spent - before + needed * FUEL.wish > FUEL.turn) throw tooMany(needed);
    return extrasOf(context, slot, options);
  });
  let { group } = turn;
  if (needed > 0) {
    const bytes = extras.reduce((sum, it) => sum + it.bytes, 0);
    if (!turn.couldHold(needed, bytes)) throw tooMany(needed);
    if (!turn.takes(needed, bytes)) return 0;
    group ||= turn.newGroup();
  }
  let launched = 0;
  for (const offer of places) {
    const slot = slots[launched];
    const own = extras[launched] ?? extrasOf(context, slot, options);
    if (launched >= needed && !turn.takes(1, own.bytes)) break;
    turn.launch([group, terms.workload, terms.generation, 0, slot, offer.id], own);
    offer.count -= 1;
    launched += 1;
  }
  // Choices that were left out for the sake of fuel are made in the next turn.
  turn.isCut ||= context.spent > FUEL.turn && launched > 0 && launched < slots.length;
  return launched;
}

/**
 * Has the author give an offer to each slot.
 * @param {Context} context
 * @param {number[]} slots
 * @param {number} needed How many start together.
 * @param {Offer[]} offers
 * @param {NonNullable<StartOptions["choose"]>} choose
 */
function chosen(context, slots, needed, offers, choose) {
  /** @type {Offer[]} */
  const places = [];
  let open = offers.map((offer) => {
    const agent = context.cluster.offered(offer.agent);
    return { offer, agent, left: offer.count };
  });
  for (const slot of slots) {
    open = open.filter((it) => it.left > 0);
    context.spent += open.length * FUEL.slot;
    const agent = open.length > 0 ? choose(open.map((it) => it.agent), slot) : undefined;
    if (!agent) break;
    const taken = open.find((it) => it.agent.id === agent.id);
    if (!taken) throw new RangeError("choose must return one of the candidate agents");
    taken.left -= 1;
    places.push(taken.offer);
    // Each choice looks at all agents, so many of them can use a turn up.
    if (context.spent > FUEL.turn && places.length >= needed) break;
  }
  return places;
}

/**
 * @param {Context} context
 * @param {number} slot
 * @param {StartOptions} options
 * @returns {Extras}
 */
function extrasOf(context, slot, options) {
  if (!options.variables && !options.takeLess) return NO_EXTRAS;
  /** @type {Extras["variables"]} */
  const variables = Object.entries(options.variables?.(slot) ?? {}).map(([name, value]) => [
    name,
    sentence(value, Infinity),
  ]);
  const sizes = Object.entries(options.takeLess?.(slot) ?? {});
  for (const [name, amount] of sizes) whole(`takeLess of ${name}`, amount);
  const rows = variables.length + sizes.length;
  const texts = byteLength(variables.flat().join("") + sizes.map(([name]) => name).join(""));
  context.spent += (rows + 1) * FUEL.wish + texts * FUEL.byte;
  return { variables, sizes, bytes: rows * context.turn.price(PRICE.write) + texts };
}
