// How tasks are to start and where, said step by step.

/** @import { StartOptions } from "./types.js" */

/** Begins a demand, for `Work.start` and `Slots.startWith`: `demand().sparing().priority(-1)`. */
export function demand() {
  return new Demand({});
}

/**
 * How tasks start, and what holds for their places beside the constraints of their template. Each
 * step gives a new one, so that one can be a constant and the beginning of others.
 */
export class Demand {
  /** @param {Readonly<StartOptions>} options */
  constructor(options) {
    /** All that was said. @readonly */
    this.options = options;
  }

  /**
   * On this agent alone.
   * @param {number} agent
   */
  on(agent) {
    // Or a misspelt field would mean any agent.
    if (!Number.isInteger(agent)) throw new TypeError(`on() takes an agent's number, not ${agent}`);
    return this.#with({ agent });
  }

  /**
   * On the agent that `choose` picks of those with room. Nothing: the slot and those behind wait.
   * @param {number} choices Among how many, 64 at the most.
   * @param {NonNullable<StartOptions["choose"]>} choose
   */
  among(choices, choose) {
    return this.#with({ choices, choose });
  }

  /**
   * All at once, or `min` of them, or none. Until the cluster time `until` room may be held back.
   * @param {StartOptions["together"]} together
   */
  together(together = {}) {
    return this.#with({ together });
  }

  /** With nobody giving way: they wait for room that comes free. */
  sparing() {
    return this.#with({ sparing: true });
  }

  /**
   * Before tasks of the seat with a lower priority; the usual one is 0.
   * @param {number} priority
   */
  priority(priority) {
    return this.#with({ priority });
  }

  /**
   * With variables that go over those of the template.
   * @param {NonNullable<StartOptions["variables"]>} variables
   */
  variables(variables) {
    return this.#with({ variables });
  }

  /**
   * With less than the template asks for: bytes of `memory` and `disk`, thousandths of all others.
   * @param {NonNullable<StartOptions["takeLess"]>} takeLess
   */
  takeLess(takeLess) {
    return this.#with({ takeLess });
  }

  /**
   * Of another generation than the newest.
   * @param {number} generation
   */
  generation(generation) {
    return this.#with({ generation });
  }

  /** @param {StartOptions} more */
  #with(more) {
    return new Demand({ ...this.options, ...more });
  }
}
