// Plays scenarios against a framework that runs in this process: with a debugger, with coverage,
// and without a build. docs/schedulers/scenarios.md has the steps, sdk/README.md the protocol.

import { AssertionError } from "node:assert";
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { MessageChannel, Worker, receiveMessageOnPort } from "node:worker_threads";
import { takeOver } from "./ambient.js";
import { shortTrace } from "./errors.js";
import { declaredOf } from "./framework.js";
import { schedulerOf } from "./scheduler.js";

/** @import { Framework } from "./framework.js" */
/** @import { Treaty } from "./treaty.js" */

/**
 * A scenario as its file would have it.
 * @typedef {object} Scenario
 * @property {readonly (string | Record<string, unknown>)[]} steps
 * @property {unknown} [config]
 * @property {Record<string, unknown>} [limits]
 * @property {string} [begins]
 */

/** @typedef {(said: object) => any} Exchange Says a line to Kelson, and gives its answer. */

/** For how many ms Kelson may be silent. */
const PATIENCE = 600_000;

/** One Kelson serves all tests of a process, and ends with it. @type {Exchange | undefined} */
let shared;

/** Lists the scenario files of a folder, in order. */
export function scenarioFiles(folder = "scenarios") {
  const names = readdirSync(folder).filter((name) => name.endsWith(".yaml"));
  return names.sort().map((name) => join(folder, name));
}

/**
 * Plays a scenario, and returns its transcript. Where it fails, so does the test.
 * @param {Framework<any>} framework
 * @param {string | Scenario} scenario The path of a file, or what would stand in one.
 * @returns {string}
 */
export function play(framework, scenario) {
  declaredOf(framework);
  // A component knows no other zone.
  process.env.TZ = "UTC";
  const exchange = (shared ??= serve());
  const treaty = treatyOver(exchange);
  /** @type {Map<number, ReturnType<typeof schedulerOf>>} */
  const instances = new Map();
  let line = exchange(typeof scenario === "string" ? { file: scenario } : { scenario });
  while ("export" in line) {
    for (const dropped of line.dropped ?? []) instances.delete(dropped);
    const instance = instances.get(line.instance) ?? schedulerOf(framework, treaty, trace);
    instances.set(line.instance, instance);
    line = exchange(answer(instance, line));
  }
  if (!line.passed) {
    throw new AssertionError({ message: line.failure ?? JSON.stringify(line), stackStartFn: play });
  }
  return line.transcript;
}

/**
 * @param {ReturnType<typeof schedulerOf>} instance
 * @param {{ export: "ask" | "restore" | "turn", arguments: unknown[] }} call
 */
function answer(instance, call) {
  const undo = takeOver(console);
  try {
    return { ok: Reflect.apply(instance[call.export], instance, call.arguments) ?? null };
  } catch (error) {
    return { err: String(error) };
  } finally {
    undo();
  }
}

/** @param {string} stack */
function trace(stack) {
  const all = stack.split("\n").flatMap((line) => line.match(/(?<=^\s+)at .*/) ?? []);
  const sdk = new URL(".", import.meta.url).pathname;
  const own = all.filter((place) => !place.includes(sdk) && !/node:|<anonymous>\)/.test(place));
  return ` ${shortTrace(own.length > 0 ? own : all)}`;
}

/** @returns {Exchange} */
function serve() {
  const { port1: near, port2: port } = new MessageChannel();
  const bell = new Int32Array(new SharedArrayBuffer(4));
  const workerData = { program: process.env.KELSON_BIN || "kelson", port, bell };
  const options = { workerData, transferList: [port], execArgv: [] };
  new Worker(new URL("relay.js", import.meta.url), options).unref();
  /** @type {string | undefined} */
  let fault;
  return (said) => {
    if (!fault) near.postMessage(JSON.stringify(said));
    while (!fault) {
      const rung = Atomics.load(bell, 0);
      const { message } = receiveMessageOnPort(near) ?? {};
      if (message?.line !== undefined) return JSON.parse(message.line);
      if (message) fault = message.fault;
      else if (Atomics.wait(bell, 0, rung, PATIENCE) === "timed-out") fault = "kelson is silent";
    }
    shared = undefined;
    throw new Error(fault);
  };
}

/**
 * Gives the imports in the form that they have in a component.
 * @param {Exchange} exchange
 * @returns {Treaty}
 */
function treatyOver(exchange) {
  /** @type {(name: string, words: unknown[]) => any} */
  const call = (name, words) => {
    const kebab = name.replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`);
    const { result, trap } = exchange({ import: kebab, arguments: words });
    if (trap !== undefined) throw new Error(trap);
    if (result === null || typeof result !== "object" || Array.isArray(result)) return result;
    const camel = (/** @type {string} */ key) => key.replace(/-(.)/g, (_, it) => it.toUpperCase());
    return Object.fromEntries(Object.entries(result).map(([key, value]) => [camel(key), value]));
  };
  /** @type {(name: string, own?: Record<string, (...words: any[]) => unknown>) => any} */
  const imports = (name, own = {}) =>
    new Proxy(own, {
      get: (_, it) => (own[String(it)] ??= (...words) => call(`${name}.${String(it)}`, words)),
    });
  return {
    tables: imports("tables"),
    outcome: imports("outcome", {
      reply: (group, id, { tag, val }) => call("outcome.reply", [group, id, { [tag]: val }]),
    }),
    state: imports("state", {
      get(key) {
        const bytes = call("state.get", [key]);
        return bytes && Buffer.from(bytes).toString();
      },
      set: (group, key, text) => call("state.set", [group, key, [...Buffer.from(text)]]),
    }),
    clock: imports("clock"),
    limits: imports("limits"),
    log: imports("log"),
  };
}
