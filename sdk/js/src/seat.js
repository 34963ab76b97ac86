// All that a scheduler sees beyond one workload.

import { whole } from "./errors.js";
import { FUEL } from "./fuel.js";
import { ascending } from "./ids.js";
import { refusalsOf } from "./inbox.js";
import { Kept, StateMap, prefixOf } from "./kept.js";
import { TOPIC } from "./watchers.js";

/** @import { Context } from "./context.js" */
/** @import { Agent, Task, Workload } from "./rows.js" */
/** @import { Schema } from "./schema.js" */
/** @import { Endpoint, Refusal } from "./types.js" */

/** Of as many tasks or agents something is told at once. */
const MOST_AT_ONCE = 4096;

/**
 * One framework in one namespace, as of this turn. A workload that reads other workloads, their
 * tasks or state here is tended again when that changes.
 * @template [C=unknown]
 */
export class Seat {
  #context;
  #config;

  /**
   * @param {Context} context
   * @param {() => C} config
   */
  constructor(context, config) {
    this.#context = context;
    this.#config = config;
    /** Cluster time in ms. It only goes forward: durations count by it. @readonly */
    this.now = context.now;
    /** Wall time in ms since 1970, for calendars; it may go back. @readonly */
    this.wall = context.wall;
    /** A hash of cluster, seat and turn, which `Math.random` goes by. @readonly */
    this.seed = context.seed;
    /** The number of this turn. @readonly */
    this.turnNumber = context.number;
  }

  /** The framework's `spec.config`, with its defaults. */
  get config() {
    return this.#config();
  }

  /** The kernel's limits by the names in `wit/limits.wit`, such as `operations`. */
  get limits() {
    return this.#context.limits;
  }

  /**
   * All that was refused of the last turn.
   * @returns {readonly Refusal[]}
   */
  get refusals() {
    return refusalsOf(this.#context).all;
  }

  /** All workloads that were not removed, the oldest first. */
  workloads() {
    const { cluster, topics } = this.#context;
    topics.read.push(TOPIC.workloads);
    const ids = ascending(cluster.present);
    this.#context.spent += ids.length * FUEL.task;
    return ids.map((id) => /** @type {Workload} */ (cluster.workloads[id]));
  }

  /**
   * One workload, unless it was removed.
   * @param {string} name With its kind: `Lamp/hall`.
   * @returns {Workload | undefined}
   */
  workload(name) {
    this.#context.topics.read.push(TOPIC.workload(name));
    return this.#context.cluster.named.get(name);
  }

  /**
   * The tasks of a workload, ended ones included, by slot and then by age.
   * @param {Workload} workload
   * @returns {Task[]}
   */
  tasksOf({ id }) {
    this.#context.topics.read.push(TOPIC.tasks(id));
    const tasks = this.#context.cluster.tasksOf(id);
    this.#context.spent += tasks.length * FUEL.task;
    return tasks.slice();
  }

  /**
   * A value that is kept of a workload; see `Work.kept`.
   * @template T
   * @param {{ id: number }} workload
   * @param {string} name
   * @param {Schema<T>} schema
   */
  keptOf({ id }, name, schema) {
    return new Kept(this.#context, prefixOf(id), name, schema);
  }

  /**
   * A map that belongs to the seat, and to no workload.
   * @template T
   * @param {string} name
   * @param {Schema<T>} schema What its values are.
   */
  state(name, schema) {
    return new StateMap(this.#context, name, schema);
  }

  /** By how many bytes all that is kept may still grow, before the writes of this look. */
  stateBytesLeft() {
    return this.#context.treaty.state.bytesLeft();
  }

  /**
   * An agent that runs tasks of the seat, or is offered to it.
   * @param {number} id
   * @returns {Agent | undefined}
   */
  agent(id) {
    return this.#context.cluster.agents[id];
  }

  /**
   * The attributes of an agent.
   * @param {number} agent
   * @returns {Record<string, string | undefined>}
   */
  attributes(agent) {
    const id = whole("an agent", agent, 2 ** 32 - 1);
    const pairs = this.#context.treaty.tables.agentAttributes(id) ?? [];
    this.#context.spent += FUEL.wish + pairs.length * FUEL.knownRow;
    return Object.fromEntries(pairs);
  }

  /**
   * What is free of each device of a resource on an agent, in thousandths.
   * @param {number} agent
   * @param {string} resource Such as `gpus`.
   */
  devices(agent, resource) {
    const id = whole("an agent", agent, 2 ** 32 - 1);
    this.#context.spent += FUEL.wish;
    return this.#context.treaty.tables.agentDevices([id], `${resource}`).free;
  }

  /**
   * The ids of the same devices, in the same order: what tasks are told of those they get.
   * @param {number} agent
   * @param {string} resource Such as `gpus`.
   */
  deviceIds(agent, resource) {
    const id = whole("an agent", agent, 2 ** 32 - 1);
    this.#context.spent += FUEL.wish;
    return this.#context.treaty.tables.agentDeviceIds([id], `${resource}`);
  }

  /**
   * Where tasks can be reached, a row for each port, from their launch until they have ended.
   * @param {readonly Task[]} tasks
   */
  endpoints(tasks) {
    /** @type {Endpoint[]} */
    const endpoints = [];
    for (let from = 0; from < tasks.length; from += MOST_AT_ONCE) {
      const ids = tasks.slice(from, from + MOST_AT_ONCE).map(({ id }) => whole("a task's id", id));
      const { task, address, portName, port } = this.#context.treaty.tables.taskEndpoints(ids);
      task.forEach((id, row) => {
        endpoints.push({ task: id, address: address[row], name: portName[row], port: port[row] });
      });
    }
    this.#context.spent += endpoints.length * FUEL.newRow;
    return endpoints;
  }

  /**
   * How a task has ended, for messages: `exited with status 1`.
   * @param {Task} task
   */
  endOf({ id }) {
    return this.#context.treaty.tables.taskEnd(whole("a task's id", id)) ?? undefined;
  }
}
