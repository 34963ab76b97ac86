// Quantities as manifests write them.

const DURATION = /^(?=.)(?:(\d+)h)?(?:(\d+)m(?!s))?(?:(\d+)s)?(?:(\d+)ms)?$/;
const BYTES = /^(\d+)([KMGT])iB?$/;

/**
 * Reads a length of time as milliseconds; nothing where it is none.
 * @param {string} text
 */
export function durationOf(text) {
  const parts = DURATION.exec(text);
  if (!parts) return undefined;
  const [, hours = 0, minutes = 0, seconds = 0, rest = 0] = parts;
  return ((+hours * 60 + +minutes) * 60 + +seconds) * 1000 + +rest;
}

/**
 * Gives the milliseconds of a length of time: `ms("1m30s")`.
 * @param {string} text
 */
export function ms(text) {
  const length = durationOf(text);
  if (length === undefined) throw new RangeError(`'${text}' is not a duration such as 30s`);
  return length;
}

/**
 * Reads `256Mi` as bytes; nothing where it is no size.
 * @param {string} text
 */
export function bytesOf(text) {
  if (text === "0") return 0;
  const [, count, unit] = BYTES.exec(text) ?? [];
  return count && unit ? +count * 1024 ** ("KMGT".indexOf(unit) + 1) : undefined;
}

/**
 * Counts the bytes that a text has in UTF-8. The engine's own loops are many times cheaper than
 * one written here, and it has no TextEncoder.
 * @param {string} text
 */
export function byteLength(text) {
  return text === "" ? 0 : unescape(encodeURIComponent(text)).length;
}

/**
 * Cuts a text for people, and mends halves of surrogate pairs, which cannot cross.
 * @param {string} text
 */
export function sentence(text, length = 1000) {
  // The type of `toWellFormed` came with ES2024, which a project need not have chosen.
  const cut = /** @type {string & { toWellFormed(): string }} */ (`${text}`.slice(0, length));
  return cut.toWellFormed();
}
