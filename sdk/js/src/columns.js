// Where the cells of a table stay from turn to turn.

/**
 * The columns of one table; each row has the same place in all of them. Cells are copied here,
 * since a row that looked at the page which brought it would keep all of that page in memory.
 * `free`: places whose rows have gone.
 * @template {string} Name
 * @typedef {Record<Name, number[]> & { size: number, free: number[] }} Columns
 */

/** The place of a row that has gone, so that it never shows the cells of a later one. */
export const NOWHERE = -1;

/**
 * @template {string} Name
 * @param {readonly Name[]} names
 * @returns {Columns<Name>}
 */
export function columnsOf(names) {
  /** @type {any} */
  const columns = { size: 0, free: [] };
  for (const name of names) columns[name] = [];
  return columns;
}

/**
 * All that a row tells, as plain values: JSON knows nothing of getters.
 * @param {object} row
 */
export function valuesOf(row) {
  /** @type {Record<string, unknown>} */
  const values = { ...row };
  const members = Object.getOwnPropertyDescriptors(Object.getPrototypeOf(row));
  for (const [name, { get }] of Object.entries(members)) if (get) values[name] = get.call(row);
  return values;
}

/** The arguments of `tables.pages`. */
export const TABLE = {
  workloads: 0,
  tasks: 1,
  agents: 2,
  offers: 3,
  refusals: 4,
  calls: 5,
  messages: 6,
};
