// Which workloads have read what, so that they are looked at again when it changes.

/** @import { Ids } from "./ids.js" */

/** What can be watched, beside keys of the seat's state and how they begin. */
export const TOPIC = {
  workloads: "workloads",
  workload: (/** @type {string} */ name) => `workload ${name}`,
  tasks: (/** @type {number} */ workload) => `tasks ${workload}`,
};

export class Watchers {
  /** @type {Map<string, { ids: Ids, count: number }>} */
  #byTopic = new Map();

  get isEmpty() {
    return this.#byTopic.size === 0;
  }

  /**
   * Takes what a workload has read now in place of what it read before.
   * @param {number} id
   * @param {readonly string[]} before
   * @param {readonly string[]} after
   */
  follow(id, before = [], after = []) {
    for (const topic of before) {
      const watchers = this.#byTopic.get(topic);
      if (!watchers || !(id in watchers.ids)) continue;
      delete watchers.ids[id];
      if (--watchers.count === 0) this.#byTopic.delete(topic);
    }
    for (const topic of after) {
      const watchers = this.#byTopic.get(topic) ?? { ids: {}, count: 0 };
      if (id in watchers.ids) continue;
      watchers.ids[id] = id;
      if (++watchers.count === 1) this.#byTopic.set(topic, watchers);
    }
  }

  /**
   * Gives those that watch a topic. They do so no more until their next look, so that many changes
   * cost no more than one.
   * @param {string} topic
   */
  take(topic) {
    const watchers = this.#byTopic.get(topic);
    if (!watchers) return [];
    this.#byTopic.delete(topic);
    return Object.values(watchers.ids);
  }
}
