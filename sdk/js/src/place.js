// Which offer each start takes. Which agents will do at all is settled by the offers.

/** @import { ById } from "./ids.js" */
/** @import { Offer } from "./offers.js" */
/** @import { Template } from "./types.js" */

/**
 * Gives an offer to each of so many starts, as far as there is room: spread over the agents that
 * have the fewest tasks of the workload, or packed on those that have the most. Among equals the
 * earlier offer wins, so that the same rows give the same places.
 * @param {number} starts
 * @param {readonly Offer[]} offers
 * @param {ById<number>} loads How many tasks of the workload an agent has.
 * @param {Template["placement"]} placement
 */
export function place(starts, offers, loads, placement) {
  /** @type {Offer[]} */
  const places = [];
  let open = offers
    .filter((offer) => offer.count > 0)
    .map((offer) => ({ offer, load: loads[offer.agent] ?? 0, left: offer.count }));
  if (placement === "pack") {
    // Who takes one has the most from then on, so each is filled in turn.
    open.sort((one, other) => other.load - one.load || other.left - one.left);
    for (const { offer, left } of open) {
      for (let taken = 0; taken < left && places.length < starts; taken++) places.push(offer);
    }
    return places;
  }
  while (open.length > 0 && places.length < starts) {
    const least = open.reduce((load, it) => (it.load < load ? it.load : load), Infinity);
    for (const it of open) {
      if (it.load !== least || places.length === starts) continue;
      places.push(it.offer);
      it.load += 1;
      it.left -= 1;
    }
    open = open.filter((it) => it.left > 0);
  }
  return places;
}
