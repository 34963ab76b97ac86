// How long a slot waits before it is tried again.

/** @import { Task } from "./rows.js" */

/** After a healthy life of so many ms a failure is the first of a new row. */
const STEADY = 60_000;

/** The pauses before a slot is tried again after failures in a row. */
export class Backoff {
  /** Those that were reckoned so far: many slots that fail at once ask for the same. */
  #pauses;

  /** @param {{ initial?: number, factor?: number, max?: number }} options Pauses are in ms. */
  constructor({ initial = 1000, factor = 1.15, max = 300_000 } = {}) {
    /** The first pause, in ms. @readonly */
    this.initial = initial;
    /** By what each further pause is longer. @readonly */
    this.factor = factor;
    /** The longest pause, in ms. @readonly */
    this.max = max;
    this.#pauses = [initial];
  }

  /**
   * The pause after so many failures in a row, in ms.
   * @param {number} attempts
   */
  pause(attempts) {
    const pauses = this.#pauses;
    const thousandths = Math.round(this.factor * 1000);
    let last = pauses[pauses.length - 1];
    while (pauses.length < attempts && thousandths > 1000 && last > 0 && last < this.max) {
      last = Math.max(Math.floor((last * thousandths) / 1000), last + 1);
      pauses.push(last);
    }
    return Math.min(pauses[Math.max(attempts, 1) - 1] ?? last, this.max);
  }

  /**
   * The cluster time from which on the slot of an ended task may be tried again.
   *
   * At once where a person asked it to end or its agent died under it, after a long healthy life,
   * and where the first try of the slot was healthy for `minHealthy` ms: no loop can come of these.
   * @param {Task} ended
   * @param {number} minHealthy
   */
  retryAt(ended, minHealthy) {
    return ended.stateSince + (isForgiven(ended, minHealthy) ? 0 : this.pause(ended.attempts));
  }
}

/**
 * Whether the end of a task is no part of a loop, as `Backoff.retryAt` tells it.
 * @param {Task} ended
 * @param {number} minHealthy
 */
function isForgiven(ended, minHealthy) {
  const since = ended.healthySince;
  const healthyFor = since === undefined ? -1 : Math.max(ended.stateSince - since, 0);
  const wasHealthy = healthyFor >= STEADY || (healthyFor >= minHealthy && ended.attempts <= 1);
  return wasHealthy || ended.isAgentLost || (ended.isEndedByHand && ended.isStopAsked);
}
