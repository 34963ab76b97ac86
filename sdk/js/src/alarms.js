// When time alone changes something of a workload.

import { partitionPoint } from "./ids.js";

export class Alarms {
  /** By time, and then by workload. @type {{ at: number, id: number }[]} */
  #alarms = [];

  /** @returns {number | undefined} */
  get next() {
    return this.#alarms[0]?.at;
  }

  /**
   * Moves the alarm of a workload.
   * @param {number} id
   * @param {number | undefined} before
   * @param {number | undefined} after
   */
  follow(id, before, after) {
    const alarms = this.#alarms;
    if (before !== undefined) {
      const place = this.#placeOf(before, id);
      // One that has rung is gone.
      if (alarms[place]?.id === id) {
        if (before === after) return;
        alarms.splice(place, 1);
      }
    }
    if (after !== undefined) alarms.splice(this.#placeOf(after, id), 0, { at: after, id });
  }

  /**
   * Gives the workloads whose time has come, and drops their alarms.
   * @param {number} now
   */
  take(now) {
    const count = this.#placeOf(now, Infinity);
    return count === 0 ? [] : this.#alarms.splice(0, count).map(({ id }) => id);
  }

  /**
   * @param {number} at
   * @param {number} id
   */
  #placeOf(at, id) {
    return partitionPoint(this.#alarms, (it) => it.at < at || (it.at === at && it.id < id));
  }
}
