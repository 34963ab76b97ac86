// The three functions that a component exports, over any implementation of its imports.

import { during, focused } from "./ambient.js";
import { UserError } from "./errors.js";
import { declaredOf, describe, validate, variables } from "./framework.js";
import { Instance } from "./instance.js";

/** @import { Treaty } from "./treaty.js" */

/**
 * Makes the interface `scheduler` of a framework. Its functions throw what the kernel is to hear as
 * their error: a text.
 * @param {unknown} framework
 * @param {Treaty} treaty
 * @param {(stack: string) => string} trace Says where an error came from, by its stack.
 */
export function schedulerOf(framework, treaty, trace) {
  const declared = declaredOf(framework);
  /** @type {Instance | undefined} */
  let instance;

  /**
   * @template T
   * @param {boolean} hasClock
   * @param {() => T} call
   */
  const guarded = (hasClock, call) =>
    during(treaty, hasClock, () => {
      try {
        return call();
      } catch (error) {
        if (error instanceof UserError) throw error.message;
        const workload = focused();
        const about = workload ? ` (about ${workload.kind}/${workload.name})` : "";
        throw `${String(error)}${about}${error instanceof Error ? trace(error.stack ?? "") : ""}`;
      }
    });

  const restored = () => {
    if (!instance) throw new Error("restore was not called");
    return instance;
  };

  /**
   * @param {string} question
   * @param {string} json
   */
  const answer = (question, json) => {
    switch (question) {
      case "describe":
        return describe(declared);
      case "validate":
        return { problems: validate(declared, JSON.parse(json)) };
      case "variables":
        return { variables: variables(declared, JSON.parse(json)) };
      case "query": {
        const { verb, arguments: args } = JSON.parse(json);
        const { clock } = treaty;
        const moment = { now: clock.now(), seed: clock.seed(), number: clock.turnNo() };
        return restored().query(moment, { verb, args });
      }
      default:
        // The kernel goes by these words.
        throw new UserError("unknown question");
    }
  };

  return {
    /** @type {(question: string, json: string) => string} */
    ask: (question, json) =>
      guarded(question === "query", () => JSON.stringify(answer(question, json)) ?? "null"),
    restore() {
      instance = guarded(true, () => new Instance(declared, treaty));
    },
    /** @type {(now: number, seed: number, number: number) => void} */
    turn: (now, seed, number) => guarded(true, () => restored().turn({ now, seed, number })),
  };
}
