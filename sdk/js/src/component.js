// The SDK inside a component: the kernel's imports as componentize-qjs hands them over.

import clock from "kelson:scheduler/clock@0.1.2";
import limits from "kelson:scheduler/limits@0.1.2";
import log from "kelson:scheduler/log@0.1.2";
import outcome from "kelson:scheduler/outcome@0.1.2";
import state from "kelson:scheduler/state@0.1.2";
import tables from "kelson:scheduler/tables@0.1.2";
import { takeOver } from "./ambient.js";
import { shortTrace } from "./errors.js";
import { locate } from "./origins.js";
import { schedulerOf } from "./scheduler.js";

/** @import { Origins } from "./origins.js" */
/** @import { Treaty } from "./treaty.js" */

// The default of ten frames can end inside a library.
Error.stackTraceLimit = 64;

// componentize-qjs takes a u32 as a signed number, and the numbers of agents may have all 32 bits.
/** @type {Treaty} */
const treaty = {
  tables: {
    ...tables,
    agentAttributes: (agent) => tables.agentAttributes(agent | 0),
    agentDevices: (agents, name) => tables.agentDevices(new Uint32Array(agents), name),
    agentDeviceIds: (agents, name) => tables.agentDeviceIds(new Uint32Array(agents), name),
    suitableAgents: (workload, generation, template, after) =>
      tables.suitableAgents(workload, generation, template, after | 0),
  },
  outcome: {
    ...outcome,
    demandAgent: (keys, agents) => outcome.demandAgent(keys, new Uint32Array(agents)),
    addDemand: (workload, generation, tag, agents, ...rest) =>
      outcome.addDemand(workload, generation, tag, new Uint32Array(agents), ...rest),
  },
  state: {
    ...state,
    // A value crosses as a tuple of one text: see ../state-as-text.js.
    get: (key) => state.get(key)?.[0] ?? null,
    set: (group, key, text) => state.set(group, key, [text]),
  },
  clock,
  limits,
  log,
};

takeOver();

/**
 * Makes what the component exports.
 * @param {unknown} framework
 * @param {() => Origins} origins
 */
export function exportsOf(framework, origins) {
  const scheduler = schedulerOf(framework, treaty, (stack) => {
    const all = locate(stack, origins()).trim().split(/\n\s*/);
    const own = all.filter((place) => !/[.@]kelson\/|\(native\)/.test(place));
    return ` ${shortTrace(own.length > 0 ? own : all)}`;
  });
  return {
    ...scheduler,
    /** @type {typeof scheduler.ask} */
    ask(question, json) {
      // Later versions hand over each u64 as a BigInt, which doubles what a row costs.
      if (typeof clock.now() !== "number") throw "build this with componentize-qjs 0.4.5";
      return scheduler.ask(question, json);
    },
  };
}
