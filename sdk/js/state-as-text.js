// QuickJS has no TextDecoder, and the cheapest detour takes 600 units of fuel for a byte: a turn
// could not read one large value of state. But bytes cross just as a text does, as an address and a
// length. So componentize-qjs is told that values are texts, which it converts by itself, and the
// component gets the type of the treaty back afterwards.

import { cpSync, readFileSync, writeFileSync } from "node:fs";

// How the interface `state` begins in a component: the type of values, an option of it, and `get`.
// The option names its type in two bytes where one would do, so that no section changes its length.
const AS_TEXT = Buffer.from("016f0173" + "016b00" + "014001036b657973", "hex");
const AS_BYTES = Buffer.from("01707d" + "016b8000" + "014001036b657973", "hex");

/**
 * Copies the treaty, with texts as values. They are in a tuple, which has a number as a list has.
 * @param {string} from
 * @param {string} to
 */
export function copyWithTexts(from, to) {
  cpSync(from, to, { recursive: true });
  const state = readFileSync(`${from}/state.wit`, "utf8");
  writeFileSync(`${to}/state.wit`, state.replaceAll("list<u8>", "tuple<string>"));
}

/**
 * Has a component that was built with that copy import the treaty. Returns whether it could.
 * @param {string} file
 */
export function importBytes(file) {
  const component = readFileSync(file);
  if (!component.includes(AS_TEXT)) return false;
  for (let at = 0; (at = component.indexOf(AS_TEXT, at)) >= 0; ) AS_BYTES.copy(component, at);
  writeFileSync(file, component);
  return true;
}
