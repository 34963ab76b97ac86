// The seat's rows, kept up to date from turn to turn. A cache: `restore` rebuilds it.

import { NOWHERE, TABLE, columnsOf } from "./columns.js";
import { FUEL } from "./fuel.js";
import {
  Agent, OF_AGENTS, OF_TASKS, OF_WORKLOADS, Task, Workload, dropAgent, dropTask, dropWorkload,
  updateAgent, updateTask, updateWorkload,
} from "./rows.js";

/** @import { ById, Ids } from "./ids.js" */
/** @import { AgentColumns, Tables, TaskColumns, WorkloadColumns } from "./treaty.js" */

const TASK_GONE = 16;
const AGENT_GONE = 3;
/** How many rows are taken in at once. */
const PART = 128;

/** @type {(one: Task, other: Task) => number} */
const bySlotAndAge = (one, other) => one.slot - other.slot || one.id - other.id;

/**
 * The tasks of one workload. They are put in order when they are asked for, so that a row costs
 * the same however many others there are.
 * @typedef {{ sorted: Task[], added: Task[], hasGaps: boolean }} Roster
 */

export class Cluster {
  /** Removed ones included, while they have tasks. @type {ById<Workload>} */
  workloads = {};
  /** Those that were not removed. @type {Ids} */
  present = {};
  /** The same by `Kind/name`. @type {Map<string, Workload>} */
  named = new Map();
  /** @type {ById<Task>} */
  tasks = {};
  /** @type {ById<Agent>} */
  agents = {};
  /** The states of those that are not ready, as the treaty numbers them. @type {ById<number>} */
  unready = {};
  /** Workloads whose own row, or a task, or the state of a task's agent has changed. @type {Ids} */
  changed = {};
  /** Workloads whose own row has changed. @type {Workload[]} */
  changedRows = [];
  /** @type {ById<Roster>} */
  #rosters = {};
  /** Parts of pages, in the order in which they were shown. @type {(() => number)[]} */
  #backlog = [];
  /** Agents that are in another state than before. @type {Ids | undefined} */
  #turned;
  /** Agents that are gone and not dropped yet. @type {number[]} */
  #gone = [];
  #kinds;
  #ofWorkloads = columnsOf(OF_WORKLOADS);
  #ofTasks = columnsOf(OF_TASKS);
  #ofAgents = { ...columnsOf(OF_AGENTS), supplies: [] };

  /** @param {readonly string[]} kinds */
  constructor(kinds) {
    this.#kinds = kinds;
  }

  /** Whether rows were shown that are not taken in yet. */
  get isBehind() {
    return this.#backlog.length > 0;
  }

  /**
   * Fetches the rows that are shown. The fuel that each brings is enough for this and no more.
   * @param {Tables} tables
   */
  fetch(tables) {
    for (let number = 0; number < tables.pages(TABLE.agents); number++) {
      const page = tables.agents(number);
      const resources = tables
        .resourceNames()
        .map((name, place) => ({ name, ...tables.agentResource(number, place) }));
      this.#queue(page.agent.length, (from, to) => this.#takeAgents(page, resources, from, to));
    }
    for (let number = 0; number < tables.pages(TABLE.workloads); number++) {
      const page = tables.workloads(number);
      this.#queue(page.id.length, (from, to) => this.#takeWorkloads(tables, page, from, to));
    }
    for (let number = 0; number < tables.pages(TABLE.tasks); number++) {
      const page = tables.tasks(number);
      const deadlines = tables.taskDeadlines(number);
      this.#queue(page.id.length, (from, to) => this.#takeTasks(page, deadlines, from, to));
    }
  }

  /**
   * Takes fetched rows in, until about so much fuel is used; returns how much that was.
   * @param {number} most
   */
  catchUp(most = Infinity) {
    let fuel = 0;
    let taken = 0;
    while (taken < this.#backlog.length && fuel < most) fuel += this.#backlog[taken++]();
    this.#backlog = this.#backlog.slice(taken);
    return this.isBehind ? fuel : fuel + this.#followAgents();
  }

  /**
   * The tasks of a workload by slot and then by age.
   * @param {number} workload
   * @returns {readonly Task[]}
   */
  tasksOf(workload) {
    const roster = this.#rosters[workload];
    if (!roster) return [];
    if (roster.added.length > 0) {
      roster.sorted = merge(roster.sorted, roster.added);
      roster.added = [];
    }
    if (roster.hasGaps) {
      const { tasks } = this;
      roster.sorted = roster.sorted.filter((task) => tasks[task.id] === task);
      roster.hasGaps = false;
    }
    return roster.sorted;
  }

  /**
   * An agent that is offered. One whose row was never shown is ready, and has nothing free.
   * @param {number} id
   */
  offered(id) {
    return this.agents[id] ?? new Agent(this.#ofAgents, id, NOWHERE);
  }

  /**
   * How many tasks a workload has, at the most.
   * @param {number} workload
   */
  sizeOf(workload) {
    const roster = this.#rosters[workload];
    return roster ? roster.sorted.length + roster.added.length : 0;
  }

  /**
   * Drops a workload that was removed, once it has no tasks.
   * @param {number} workload
   */
  release(workload) {
    const row = this.workloads[workload];
    if (row) this.#unname(row);
    if (this.tasksOf(workload).length > 0) return;
    if (row) dropWorkload(row);
    delete this.workloads[workload];
    delete this.#rosters[workload];
  }

  /** Ends a turn: nothing has changed any more. */
  settle() {
    this.changed = {};
    this.changedRows = [];
  }

  /** @param {Workload} workload */
  #unname(workload) {
    const name = `${workload.kind}/${workload.name}`;
    delete this.present[workload.id];
    if (this.named.get(name) === workload) this.named.delete(name);
  }

  /**
   * Puts a page in line, in parts.
   * @param {number} rows
   * @param {(from: number, to: number) => number} take Returns the fuel that it took.
   */
  #queue(rows, take) {
    for (let from = 0; from < rows; from += PART) {
      this.#backlog.push(() => take(from, Math.min(from + PART, rows)));
    }
  }

  /**
   * @param {AgentColumns} page
   * @param {Parameters<typeof updateAgent>[3]} resources
   * @param {number} from
   * @param {number} to
   */
  #takeAgents(page, resources, from, to) {
    let fuel = (to - from) * resources.length * FUEL.knownRow;
    for (let row = from; row < to; row++) {
      const id = page.agent[row];
      fuel += this.agents[id] ? FUEL.knownRow : FUEL.newRow;
      updateAgent((this.agents[id] ??= new Agent(this.#ofAgents, id)), page, row, resources);
      const state = page.agentState[row];
      if (state === (this.unready[id] ?? 0)) continue;
      if (state === 0) delete this.unready[id];
      else this.unready[id] = state;
      if (state === AGENT_GONE) this.#gone.push(id);
      (this.#turned ??= {})[id] = id;
    }
    return fuel;
  }

  /**
   * @param {Tables} tables
   * @param {WorkloadColumns} page
   * @param {number} from
   * @param {number} to
   */
  #takeWorkloads(tables, page, from, to) {
    let fuel = 0;
    for (let row = from; row < to; row++) {
      const id = page.id[row];
      let workload = this.workloads[id];
      fuel += workload ? FUEL.knownRow : FUEL.newRow;
      if (!workload) {
        const name = tables.workloadName(id) ?? `wkl_${id}`;
        workload = new Workload(this.#ofWorkloads, id, this.#kinds[page.kind[row]] ?? "", name);
        this.workloads[id] = workload;
      }
      updateWorkload(workload, page, row);
      if (workload.isGone) {
        this.#unname(workload);
      } else if (!(id in this.present)) {
        this.present[id] = id;
        this.named.set(`${workload.kind}/${workload.name}`, workload);
      }
      this.changed[id] = id;
      this.changedRows.push(workload);
    }
    return fuel;
  }

  /**
   * @param {TaskColumns} page
   * @param {number[]} deadlines
   * @param {number} from
   * @param {number} to
   */
  #takeTasks(page, deadlines, from, to) {
    const { tasks, changed } = this;
    const { id: ids, taskFlags } = page;
    const rosters = this.#rosters;
    let fuel = (to - from) * FUEL.knownRow;
    for (let row = from; row < to; row++) {
      const id = ids[row];
      let task = tasks[id];
      if (taskFlags[row] & TASK_GONE) {
        if (!task) continue;
        dropTask(task);
        delete tasks[id];
        /** @type {Roster} */ (rosters[task.workload]).hasGaps = true;
      } else {
        if (!task) {
          task = tasks[id] = new Task(this.#ofTasks, page, row);
          (rosters[task.workload] ??= { sorted: [], added: [], hasGaps: false }).added.push(task);
          fuel += FUEL.newRow - FUEL.knownRow;
        }
        updateTask(task, page, row, deadlines[row]);
      }
      changed[task.workload] = task.workload;
    }
    return fuel;
  }

  /** Counts the workloads as changed that have tasks on agents in another state than before. */
  #followAgents() {
    const turned = this.#turned;
    if (!turned) return 0;
    this.#turned = undefined;
    const tasks = /** @type {Task[]} */ (Object.values(this.tasks));
    for (const { agent, workload } of tasks) if (agent in turned) this.changed[workload] = workload;
    return tasks.length * FUEL.due + this.#dropAgents(tasks);
  }

  /**
   * Drops agents that are gone and that no task names; returns the fuel that it took.
   * @param {Task[]} tasks
   */
  #dropAgents(tasks) {
    const gone = this.#gone;
    if (gone.length === 0) return 0;
    /** @type {Ids} */
    const named = {};
    for (const { agent } of tasks) named[agent] = agent;
    this.#gone = gone.filter((id) => id in named);
    for (const id of gone) {
      if (id in named || this.unready[id] !== AGENT_GONE) continue;
      dropAgent(/** @type {Agent} */ (this.agents[id]));
      delete this.agents[id];
      delete this.unready[id];
    }
    return tasks.length * FUEL.due + gone.length * FUEL.knownRow;
  }
}

/**
 * @param {Task[]} sorted
 * @param {Task[]} added
 */
function merge(sorted, added) {
  // They mostly come in order, and the engine's sort gains nothing by that.
  if (added.some((task, at) => at > 0 && bySlotAndAge(added[at - 1], task) > 0)) {
    added.sort(bySlotAndAge);
  }
  if (sorted.length === 0) return added;
  const all = [];
  let next = 0;
  for (const task of added) {
    while (next < sorted.length && bySlotAndAge(sorted[next], task) < 0) all.push(sorted[next++]);
    all.push(task);
  }
  return all.concat(sorted.slice(next));
}
