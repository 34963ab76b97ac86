// Collections by number. They are plain objects, since QuickJS hashes the numbers in a Map or Set
// so badly that each use takes time by their size.

/**
 * @template T
 * @typedef {Record<number, T | undefined>} ById
 */

/**
 * A set of numbers, each stored under itself.
 * @typedef {Record<number, number>} Ids
 */

/**
 * Lists a set from the lowest number up.
 * @param {Ids} ids
 */
export function ascending(ids) {
  const list = Object.values(ids);
  // Objects list the keys that arrays could have in order, and larger ones behind them.
  return (list.at(-1) ?? 0) < 2 ** 31 ? list : list.sort((one, other) => one - other);
}

/**
 * Finds the first place in a sorted list from which on `isBefore` does not hold.
 * @template T
 * @param {readonly T[]} list
 * @param {(item: T) => boolean} isBefore
 */
export function partitionPoint(list, isBefore) {
  let low = 0;
  let high = list.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (isBefore(list[middle])) low = middle + 1;
    else high = middle;
  }
  return low;
}
