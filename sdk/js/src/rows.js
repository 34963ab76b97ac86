// Rows as an author sees them; `wit/tables.wit` says what each column means.
//
// A row is made once and then changed in place. In QuickJS a getter over columns costs many times
// as much as a field at each use, and a view of one row would keep its whole page in memory.

/** @import { AgentColumns, TaskColumns, WorkloadColumns } from "./treaty.js" */

const TASK_STATES = /** @type {const} */ ([
  "staging", "starting", "running", "stopping", "finished", "failed", "killed", "lost",
]);
const HEALTHS = /** @type {const} */ (["unknown", "healthy", "unhealthy"]);
const AGENT_STATES = /** @type {const} */ (["ready", "draining", "unreachable", "gone"]);

/** One object of a kind of the framework. */
export class Workload {
  /** Grows with each change of the specification. */
  generation = 0;
  /** Cluster time in ms at which `generation` came to be. */
  generationSince = 0;
  /** Names what a task of `generation` is made from: equal content, equal id. */
  templateId = 0;
  /** The generation last declared good. @type {number | undefined} */
  goodGeneration;
  /** Names what a task of `goodGeneration` is made from. @type {number | undefined} */
  goodTemplateId;
  /** The generation that must not be tried. @type {number | undefined} */
  quarantinedGeneration;
  /** Whether it was removed. */
  isGone = false;

  /**
   * @param {number} id
   * @param {string} kind
   * @param {string} name
   */
  constructor(id, kind, name) {
    /** Names it for ever. @readonly */
    this.id = id;
    /** The name of its kind. @readonly */
    this.kind = kind;
    /** Its name in manifests. @readonly */
    this.name = name;
  }
}

/**
 * @param {Workload} workload
 * @param {WorkloadColumns} page
 * @param {number} row
 */
export function updateWorkload(workload, page, row) {
  workload.generation = page.generation[row];
  workload.generationSince = page.generationSince[row];
  workload.templateId = page.templateId[row];
  workload.goodGeneration = page.goodGeneration[row] || undefined;
  workload.goodTemplateId = page.goodTemplateId[row] || undefined;
  workload.quarantinedGeneration = page.quarantinedGeneration[row] || undefined;
  workload.isGone = (page.workloadFlags[row] & 1) !== 0;
}

/** One running or ended unit of a workload. */
export class Task {
  /**
   * Where it stands; `other` came after this SDK, and has not ended.
   * @type {(typeof TASK_STATES)[number] | "other"}
   */
  state = "staging";
  /** Cluster time in ms since which it is in `state`. */
  stateSince = 0;
  /** What its health check says. @type {(typeof HEALTHS)[number]} */
  health = "unknown";
  /** Cluster time in ms since which it is healthy without a break. @type {number | undefined} */
  healthySince;
  /** Cluster time in ms until which it is to move off. @type {number | undefined} */
  deadline;
  /** Its exit status. @type {number | undefined} */
  exitCode;
  /** How often its slot was tried in a row without a task that stayed healthy; begins at 1. */
  attempts = 1;
  /** Whether it has ended for good: finished, failed, killed or lost. */
  hasEnded = false;
  /** Whether it is there and was not asked to end. */
  isLive = false;
  /** Whether it runs, is healthy and may take traffic, as far as its agent has said. */
  isWorking = false;
  /** The treaty's bits, which the getters below read. */
  flags = 0;

  /**
   * @param {TaskColumns} page
   * @param {number} row
   */
  constructor(page, row) {
    /** Names it for ever; a later task has a larger number. @readonly */
    this.id = page.id[row];
    /** The id of its workload. @readonly */
    this.workload = page.workload[row];
    /** The generation that it runs. @readonly */
    this.generation = page.generation[row];
    /** Names what it is made from; compare with `Workload.templateId`. @readonly */
    this.templateId = page.templateId[row];
    /** Which slot of the workload it fills. @readonly */
    this.slot = page.slot[row];
    /** The id of its agent. @readonly */
    this.agent = page.agent[row];
  }

  /** Whether it may take traffic. */
  get isReady() {
    return (this.flags & 1) !== 0;
  }

  /** Whether it was asked to end. */
  get isStopAsked() {
    return (this.flags & 2) !== 0;
  }

  /** Whether a person ended it. */
  get isEndedByHand() {
    return (this.flags & 4) !== 0;
  }

  /** Whether the memory limit killed it. */
  get isOutOfMemory() {
    return (this.flags & 8) !== 0;
  }

  /** Whether its agent was lost, ended or drained under it, or it gave way to a higher priority. */
  get isAgentLost() {
    return (this.flags & 32) !== 0;
  }

  /** Whether it never ran because others had its ports. */
  get isPortTaken() {
    return (this.flags & 64) !== 0;
  }

  /** Whether it never ran because its machine could not start it. */
  get isMachineUnfit() {
    return (this.flags & 128) !== 0;
  }
}

/**
 * @param {Task} task
 * @param {TaskColumns} page
 * @param {number} row
 * @param {number | undefined} deadline
 */
export function updateTask(task, page, row, deadline) {
  const state = page.taskState[row];
  const health = page.health[row];
  const flags = page.taskFlags[row];
  const healthySince = page.healthySince[row];
  const exitCode = page.exitCode[row];
  const hasEnded = state >= 4 && state <= 7;
  task.state = TASK_STATES[state] ?? "other";
  task.stateSince = page.stateSince[row];
  task.health = HEALTHS[health] ?? "unknown";
  task.healthySince = healthySince || undefined;
  task.deadline = deadline || undefined;
  task.exitCode = exitCode < 0 ? undefined : exitCode;
  task.attempts = page.attempts[row];
  task.hasEnded = hasEnded;
  task.isLive = !hasEnded && state !== 3 && (flags & 2) === 0;
  task.isWorking = state === 2 && health === 1 && (flags & 1) !== 0 && healthySince !== 0;
  task.flags = flags;
}

/** A machine that runs tasks. */
export class Agent {
  /**
   * Whether it can be counted on; `other` came after this SDK.
   * @type {(typeof AGENT_STATES)[number] | "other"}
   */
  state = "ready";
  /** Cluster time in ms since which it is in `state`. */
  since = 0;
  /** Cluster time in ms at which the kernel ends what a drain has left. @type {number|undefined} */
  deadline;
  /** Whether what is said of its tasks is how they are now. */
  isReachable = true;
  /** Thousandths of a cpu that are free. */
  freeCpus = 0;
  /** Bytes of memory that are free. */
  freeMemory = 0;
  /** Bytes of disk that are free. */
  freeDisk = 0;
  /**
   * What else it has, such as `gpus`, in thousandths.
   * @type {Record<string, { total: number, free: number } | undefined>}
   */
  resources = {};

  /** @param {number} id */
  constructor(id) {
    /** Names it. @readonly */
    this.id = id;
  }
}

/**
 * @param {Agent} agent
 * @param {AgentColumns} page
 * @param {number} row
 * @param {{ name: string, total: number[], free: number[] }[]} resources
 */
export function updateAgent(agent, page, row, resources) {
  const state = page.agentState[row];
  agent.state = AGENT_STATES[state] ?? "other";
  agent.since = page.agentSince[row];
  agent.deadline = page.agentDeadline[row] || undefined;
  agent.isReachable = state !== 2 && state !== 3;
  agent.freeCpus = page.freeCpus[row];
  agent.freeMemory = page.freeMemory[row];
  agent.freeDisk = page.freeDisk[row];
  agent.resources = {};
  for (const { name, total, free } of resources) {
    if (total[row] || free[row]) agent.resources[name] = { total: total[row], free: free[row] };
  }
}
