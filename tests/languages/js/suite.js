// Does what the suite says, with the SDK's bindings: ../treaty/README.md.

import { presentTreaty } from "./.kelson/sdk/src/ambient.js";
import { declaredOf, describe } from "./.kelson/sdk/src/framework.js";
import { Instance } from "./.kelson/sdk/src/instance.js";
import { byteLength } from "./.kelson/sdk/src/quantity.js";

const OWN_GROUP = 9999;
const DESCRIPTION_BYTES = 128 << 10;

/** @type {() => any} */
const treaty = presentTreaty;
/** @param {string} name */
const camel = (name) => name.replace(/-(.)/g, (_, letter) => letter.toUpperCase());
/** @param {string} name */
const kebab = (name) => name.replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`);

/** @type {Record<string, (...a: any[]) => unknown>} */
const helpers = {
  limit: (name, more) => Object.fromEntries(treaty().limits.all())[name] + more,
  add: (one, other) => one + other,
  mod: (one, other) => one % other,
  parse: (text) => JSON.parse(text),
  size: (it) => it.length,
  text: (count, text) => text.repeat(count),
  times: (count, item) => Array(count).fill(item),
  range: (count, first) => Array.from({ length: count }, (_, place) => first + place),
  join: (...parts) => parts.join(""),
  pick: (whole, ...steps) => steps.map((step) => whole[step]),
  at: (whole, ...steps) => steps.reduce((part, step) => part[step], whole),
  burn(count) {
    while (count > 0) count--;
  },
  "outcome.reply": (group, id, tag, val) => treaty().outcome.reply(group, id, { tag, val }),
};

/**
 * Makes the description of a framework as long as it may be.
 * @param {unknown} framework
 */
export function fillDescription(framework) {
  const declared = declaredOf(framework);
  const described = () => byteLength(JSON.stringify(describe(declared)));
  const [{ schema }] = declared.kinds.values();
  Object.assign(schema.json, { $comment: "" });
  Object.assign(schema.json, { $comment: " ".repeat(DESCRIPTION_BYTES - described()) });
  helpers.described = described;
}

/** @type {(name: string, a: unknown[]) => unknown} */
function call(name, a) {
  if (name in helpers) return helpers[name](...a);
  const [face, member] = name.split(".");
  const got = treaty()[face][camel(member)](...a);
  if (!got || typeof got !== "object" || Array.isArray(got)) return got;
  return Object.fromEntries(Object.entries(got).map(([field, column]) => [kebab(field), column]));
}

/** @type {(script: any, round: number) => any} */
export function evaluate(script, round) {
  if (Array.isArray(script)) return script.map((it) => evaluate(it, round));
  if (script === null || typeof script !== "object") return script;
  const [[name, a]] = Object.entries(script);
  if (name === "round") return round;
  if (name !== "each") return call(name, evaluate(a, round)) ?? null;
  return Array.from({ length: evaluate(a[0], round) }, (_, it) => evaluate(a[1], it));
}

/** @type {(id: number, scripts: unknown[]) => void} */
function goOn(id, scripts) {
  const { state, outcome } = treaty();
  const done = Number(state.get("~"));
  const isLast = done + 1 === scripts.length;
  if (isLast) state.delete(OWN_GROUP, "~");
  else state.set(OWN_GROUP, "~", `${done + 1}`);
  const got = evaluate(scripts[done], done);
  if (isLast) outcome.reply(OWN_GROUP + 1, id, { tag: "ok", val: JSON.stringify(got) });
  else outcome.wakeAt(0);
}

const turnOfTheSdk = Instance.prototype.turn;
Instance.prototype.turn = function (moment) {
  const { tables } = treaty();
  if (tables.config() !== '{"greeting":"suite"}') return turnOfTheSdk.call(this, moment);
  const { call: ids, verb: verbs } = tables.calls(0);
  for (const [row, id] of ids.entries()) {
    if (verbs[row] === "do") goOn(id, JSON.parse(tables.callArguments(id)));
    if (verbs[row] === "always") evaluate(JSON.parse(tables.callArguments(id)), 0);
  }
};
