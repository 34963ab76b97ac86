// Constraints that a kind has for all its tasks.

/** @import { Constraint } from "./types.js" */

/**
 * Begins a constraint on an attribute of agents: `attribute("gpu").is("a100")`.
 * @param {string} name Every agent has `machine`.
 */
export function attribute(name) {
  /** @type {(rule: string, value: string | number | true) => Constraint} */
  const that = (rule, value) => ({ attribute: name, [rule]: value });
  return {
    /** It has this value. */
    is: (/** @type {string} */ value) => that("is", value),
    /** Its value is like this: `*` stands for any characters, `|` between alternatives. */
    like: (/** @type {string} */ pattern) => that("like", pattern),
    /** Its value is not like this, or the agent does not have it. */
    unlike: (/** @type {string} */ pattern) => that("unlike", pattern),
    /** Each value has one task at the most. */
    unique: () => that("unique", true),
    /** Each value has so many tasks at the most. */
    maxPer: (/** @type {number} */ tasks) => that("maxPer", tasks),
    /** All tasks have the same value. */
    cluster: () => that("cluster", true),
    /** Values differ by so many tasks at the most. */
    groupBy: (/** @type {number} */ tasks) => that("groupBy", tasks),
  };
}
