// Rows as an author sees them; `wit/tables.wit` says what each column means.
//
// A row is a view: it holds what it is found and sorted by, and reads all else from the columns of
// its table when it is asked. Cells are copied one by one, since in QuickJS a round of a loop costs
// more than the copy.

import { NOWHERE, valuesOf } from "./columns.js";

/** @import { Columns } from "./columns.js" */
/** @import { AgentColumns, TaskColumns, WorkloadColumns } from "./treaty.js" */

/** @typedef {{ name: string, total: number[], free: number[] }} Supply */

const TASK_STATES = /** @type {const} */ ([
  "staging", "starting", "running", "stopping", "finished", "failed", "killed", "lost",
]);
const HEALTHS = /** @type {const} */ (["unknown", "healthy", "unhealthy"]);
const AGENT_STATES = /** @type {const} */ (["ready", "draining", "unreachable", "gone"]);

export const OF_WORKLOADS = /** @type {const} */ ([
  "generation", "generationSince", "templateId", "goodGeneration", "goodTemplateId",
  "quarantinedGeneration", "workloadFlags",
]);
export const OF_TASKS = /** @type {const} */ ([
  "generation", "taskState", "stateSince", "health", "healthySince", "exitCode", "attempts",
  "taskFlags", "deadline",
]);
export const OF_AGENTS = /** @type {const} */ ([
  "agentState", "agentSince", "agentDeadline", "freeCpus", "freeMemory", "freeDisk",
]);

// These open rows to the rest of the SDK.
/** @type {(workload: Workload, page: WorkloadColumns, row: number) => void} */
export let updateWorkload;
/** @type {(workload: Workload) => void} */
export let dropWorkload;
/** @type {(task: Task, page: TaskColumns, row: number, deadline: number) => void} */
export let updateTask;
/** @type {(task: Task) => void} */
export let dropTask;
/** @type {(agent: Agent, page: AgentColumns, row: number, supplies: Supply[]) => void} */
export let updateAgent;
/** @type {(agent: Agent) => void} */
export let dropAgent;

/** One object of a kind of the framework. */
export class Workload {
  #columns;
  #place;

  static {
    updateWorkload = (workload, page, row) => {
      const columns = workload.#columns;
      const place = workload.#place;
      columns.generation[place] = page.generation[row];
      columns.generationSince[place] = page.generationSince[row];
      columns.templateId[place] = page.templateId[row];
      columns.goodGeneration[place] = page.goodGeneration[row];
      columns.goodTemplateId[place] = page.goodTemplateId[row];
      columns.quarantinedGeneration[place] = page.quarantinedGeneration[row];
      columns.workloadFlags[place] = page.workloadFlags[row];
    };
    dropWorkload = (workload) => {
      workload.#columns.free.push(workload.#place);
      workload.#place = NOWHERE;
    };
  }

  /**
   * @param {Columns<(typeof OF_WORKLOADS)[number]>} columns
   * @param {number} id
   * @param {string} kind
   * @param {string} name
   */
  constructor(columns, id, kind, name) {
    this.#columns = columns;
    this.#place = columns.free.pop() ?? columns.size++;
    /** Names it for ever. @readonly */
    this.id = id;
    /** The name of its kind. @readonly */
    this.kind = kind;
    /** Its name in manifests. @readonly */
    this.name = name;
  }

  /** Grows with each change of the specification. */
  get generation() {
    return this.#columns.generation[this.#place];
  }

  /** Cluster time in ms at which `generation` came to be. */
  get generationSince() {
    return this.#columns.generationSince[this.#place];
  }

  /** Names what a task of `generation` is made from: equal content, equal id. */
  get templateId() {
    return this.#columns.templateId[this.#place];
  }

  /** The generation last declared good. */
  get goodGeneration() {
    return this.#columns.goodGeneration[this.#place] || undefined;
  }

  /** Names what a task of `goodGeneration` is made from. */
  get goodTemplateId() {
    return this.#columns.goodTemplateId[this.#place] || undefined;
  }

  /** The generation that must not be tried. */
  get quarantinedGeneration() {
    return this.#columns.quarantinedGeneration[this.#place] || undefined;
  }

  /** Whether it was removed. */
  get isGone() {
    return ((this.#columns.workloadFlags[this.#place] ?? 1) & 1) !== 0;
  }

  /** All of it as plain values. */
  toJSON() {
    return valuesOf(this);
  }
}

/** One running or ended unit of a workload. */
export class Task {
  #columns;
  #place;

  static {
    updateTask = (task, page, row, deadline) => {
      const columns = task.#columns;
      const place = task.#place;
      columns.taskState[place] = page.taskState[row];
      columns.health[place] = page.health[row];
      columns.taskFlags[place] = page.taskFlags[row];
      columns.healthySince[place] = page.healthySince[row];
      columns.stateSince[place] = page.stateSince[row];
      columns.exitCode[place] = page.exitCode[row];
      columns.attempts[place] = page.attempts[row];
      columns.deadline[place] = deadline;
    };
    dropTask = (task) => {
      task.#columns.free.push(task.#place);
      task.#place = NOWHERE;
    };
  }

  /**
   * @param {Columns<(typeof OF_TASKS)[number]>} columns
   * @param {TaskColumns} page
   * @param {number} row
   */
  constructor(columns, page, row) {
    this.#columns = columns;
    this.#place = columns.free.pop() ?? columns.size++;
    columns.generation[this.#place] = page.generation[row];
    /** Names it for ever; a later task has a larger number. @readonly */
    this.id = page.id[row];
    /** The id of its workload. @readonly */
    this.workload = page.workload[row];
    /** Names what it is made from; compare with `Workload.templateId`. @readonly */
    this.templateId = page.templateId[row];
    /** Which slot of the workload it fills. @readonly */
    this.slot = page.slot[row];
    /** The id of its agent. @readonly */
    this.agent = page.agent[row];
  }

  /** The generation that it runs. */
  get generation() {
    return this.#columns.generation[this.#place];
  }

  /**
   * Where it stands; `other` came after this SDK, and has not ended.
   * @returns {(typeof TASK_STATES)[number] | "other"}
   */
  get state() {
    return TASK_STATES[this.#columns.taskState[this.#place]] ?? "other";
  }

  /** Cluster time in ms since which it is in `state`. */
  get stateSince() {
    return this.#columns.stateSince[this.#place];
  }

  /** What its health check says. */
  get health() {
    return HEALTHS[this.#columns.health[this.#place]] ?? "unknown";
  }

  /** Cluster time in ms since which it is healthy without a break. */
  get healthySince() {
    return this.#columns.healthySince[this.#place] || undefined;
  }

  /** Cluster time in ms until which it is to move off. */
  get deadline() {
    return this.#columns.deadline[this.#place] || undefined;
  }

  /** Its exit status. */
  get exitCode() {
    const code = this.#columns.exitCode[this.#place];
    return code < 0 ? undefined : code;
  }

  /** How often its slot was tried in a row without a task that stayed healthy; begins at 1. */
  get attempts() {
    return this.#columns.attempts[this.#place];
  }

  /** Whether it has ended for good: finished, failed, killed or lost. */
  get hasEnded() {
    const state = this.#columns.taskState[this.#place];
    return state >= 4 && state <= 7;
  }

  /** Whether it is there and was not asked to end. */
  get isLive() {
    const state = this.#columns.taskState[this.#place];
    return (state < 3 || state > 7) && (this.#columns.taskFlags[this.#place] & 2) === 0;
  }

  /** Whether it runs, is healthy and may take traffic, as far as its agent has said. */
  get isWorking() {
    const columns = this.#columns;
    const place = this.#place;
    return (
      columns.taskState[place] === 2 &&
      columns.health[place] === 1 &&
      (columns.taskFlags[place] & 1) !== 0 &&
      columns.healthySince[place] !== 0
    );
  }

  /** Whether it may take traffic. */
  get isReady() {
    return (this.#columns.taskFlags[this.#place] & 1) !== 0;
  }

  /** Whether it was asked to end. */
  get isStopAsked() {
    return (this.#columns.taskFlags[this.#place] & 2) !== 0;
  }

  /** Whether a person ended it. */
  get isEndedByHand() {
    return (this.#columns.taskFlags[this.#place] & 4) !== 0;
  }

  /** Whether the memory limit killed it. */
  get isOutOfMemory() {
    return (this.#columns.taskFlags[this.#place] & 8) !== 0;
  }

  /** Whether its agent was lost, ended or drained under it, or it gave way to a higher priority. */
  get isAgentLost() {
    return (this.#columns.taskFlags[this.#place] & 32) !== 0;
  }

  /** Whether it never ran because others had its ports. */
  get isPortTaken() {
    return (this.#columns.taskFlags[this.#place] & 64) !== 0;
  }

  /** Whether it never ran because its machine could not start it. */
  get isMachineUnfit() {
    return (this.#columns.taskFlags[this.#place] & 128) !== 0;
  }

  /** All of it as plain values. */
  toJSON() {
    return valuesOf(this);
  }
}

/** A machine that runs tasks. */
export class Agent {
  #columns;
  #place;

  static {
    updateAgent = (agent, page, row, supplies) => {
      const columns = agent.#columns;
      const place = agent.#place;
      columns.agentState[place] = page.agentState[row];
      columns.agentSince[place] = page.agentSince[row];
      columns.agentDeadline[place] = page.agentDeadline[row];
      columns.freeCpus[place] = page.freeCpus[row];
      columns.freeMemory[place] = page.freeMemory[row];
      columns.freeDisk[place] = page.freeDisk[row];
      columns.supplies[place] =
        supplies.length > 0 ? supplies.map((it) => [it.name, it.total[row], it.free[row]]) : null;
    };
    dropAgent = (agent) => {
      agent.#columns.free.push(agent.#place);
      agent.#place = NOWHERE;
    };
  }

  /**
   * @param {Columns<(typeof OF_AGENTS)[number]> & {
   *   supplies: ([name: string, total: number, free: number][] | null)[]
   * }} columns
   * @param {number} id
   */
  constructor(columns, id, place = columns.free.pop() ?? columns.size++) {
    this.#columns = columns;
    this.#place = place;
    /** Names it. @readonly */
    this.id = id;
  }

  /**
   * Whether it can be counted on; `other` came after this SDK.
   * @returns {(typeof AGENT_STATES)[number] | "other"}
   */
  get state() {
    return AGENT_STATES[this.#columns.agentState[this.#place] ?? 0] ?? "other";
  }

  /** Cluster time in ms since which it is in `state`. */
  get since() {
    return this.#columns.agentSince[this.#place] ?? 0;
  }

  /** Cluster time in ms at which the kernel ends what a drain has left. */
  get deadline() {
    return this.#columns.agentDeadline[this.#place] || undefined;
  }

  /** Whether what is said of its tasks is how they are now. */
  get isReachable() {
    const state = this.#columns.agentState[this.#place];
    return state !== 2 && state !== 3;
  }

  /** Thousandths of a cpu that are free. */
  get freeCpus() {
    return this.#columns.freeCpus[this.#place] ?? 0;
  }

  /** Bytes of memory that are free. */
  get freeMemory() {
    return this.#columns.freeMemory[this.#place] ?? 0;
  }

  /** Bytes of disk that are free. */
  get freeDisk() {
    return this.#columns.freeDisk[this.#place] ?? 0;
  }

  /** What else it has, such as `gpus`, in thousandths. */
  get resources() {
    /** @type {Record<string, { total: number, free: number } | undefined>} */
    const resources = {};
    for (const [name, total, free] of this.#columns.supplies[this.#place] ?? []) {
      if (total || free) resources[name] = { total, free };
    }
    return resources;
  }

  /** All of it as plain values. */
  toJSON() {
    return valuesOf(this);
  }
}
