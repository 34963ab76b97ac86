// What JavaScript takes from its surroundings: time, chance and a console. A scheduler has none of
// its own, so they go by the call that is being answered.

import { sentence } from "./quantity.js";

/** @import { Workload } from "./rows.js" */
/** @import { Treaty } from "./treaty.js" */

/** @type {{ treaty: Treaty, hasClock: boolean } | undefined} */
let present;
/** @type {Workload | undefined} */
let subject;
/** The state of `Math.random`; absent until it is first used. @type {number | undefined} */
let chance;

/**
 * Answers one call of the kernel.
 * @template T
 * @param {Treaty} treaty
 * @param {boolean} hasClock
 * @param {() => T} call
 */
export function during(treaty, hasClock, call) {
  present = { treaty, hasClock };
  focus(undefined);
  try {
    return call();
  } finally {
    present = undefined;
  }
}

/**
 * Says which workload the author's code is about from now on. Chance begins anew for each, so that
 * it does not depend on which others were looked at.
 * @param {Workload | undefined} workload
 */
export function focus(workload) {
  subject = workload;
  chance = undefined;
}

/** The workload that the author's code was last about. */
export function focused() {
  return subject;
}

/** The imports of the call that is being answered, for the tests of the SDK. */
export function presentTreaty() {
  return present?.treaty;
}

/** @param {string} what */
function clockFor(what) {
  if (present?.hasClock) return present.treaty.clock;
  throw new Error(`${what} works in turns and verbs, not while modules load or in validate`);
}

/** @param {number} bits */
function scramble(bits) {
  const once = Math.imul(bits ^ (bits >>> 16), 0x21f0aaad);
  const twice = Math.imul(once ^ (once >>> 15), 0x735a2d97);
  return (twice ^ (twice >>> 15)) >>> 0;
}

/** SplitMix32. */
function random() {
  const clock = clockFor("Math.random()");
  if (chance === undefined) {
    const seed = clock.seed();
    chance = scramble(scramble(scramble(seed) ^ (seed / 2 ** 32)) ^ (subject?.id ?? 0));
  }
  chance = (chance + 0x9e3779b9) | 0;
  return scramble(chance) / 2 ** 32;
}

/** @param {unknown} value */
function show(value) {
  if (typeof value !== "object" || value instanceof Error) return String(value);
  try {
    return JSON.stringify(value);
  } catch {
    return String(value);
  }
}

/** @param {number} level */
function writer(level) {
  return (/** @type {unknown[]} */ ...values) => {
    present?.treaty.log.write(level, sentence(values.map(show).join(" ")));
  };
}

/** Lines for the author of the framework: 100 a turn, of 1,000 bytes. `console` writes here too. */
export const log = { debug: writer(0), info: writer(1), warn: writer(2), error: writer(3) };

/**
 * Puts the kernel's time, chance and log in place of the engine's. Returns what undoes that.
 * @param {Partial<Record<"log" | keyof typeof log, (...values: unknown[]) => void>>} [echo] A
 *   console that gets each line too.
 */
export function takeOver(echo) {
  const wall = () => clockFor("the time of Date").wall();
  const date = new Proxy(Date, {
    apply: (real) => new real(wall()).toString(),
    construct: (real, words, target) =>
      Reflect.construct(real, words.length > 0 ? words : [wall()], target),
  });
  const writers = Object.entries({ ...log, log: log.info }).map(([level, write]) => [
    level,
    (/** @type {unknown[]} */ ...values) => {
      write(...values);
      echo?.[/** @type {keyof typeof echo} */ (level)]?.(...values);
    },
  ]);
  const undos = [
    replace(Math, "random", random),
    replace(Date, "now", wall),
    replace(globalThis, "Date", date),
    replace(globalThis, "performance", { now: () => clockFor("performance.now()").now() }),
    replace(globalThis, "console", Object.fromEntries(writers)),
  ];
  return () => undos.forEach((undo) => undo());
}

/**
 * @param {object} owner
 * @param {string} name
 * @param {unknown} value
 */
function replace(owner, name, value) {
  const before = Object.getOwnPropertyDescriptor(owner, name);
  Object.defineProperty(owner, name, { value, configurable: true, writable: true });
  return () => before && Object.defineProperty(owner, name, before);
}
