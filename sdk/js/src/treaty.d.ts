// The imports of `wit/` as componentize-qjs hands them over; what each promises stands there.

type Columns<Numbers extends string, Texts extends string = never> =
  Record<Numbers, number[]> & Record<Texts, string[]>;

export type WorkloadColumns = Columns<
  | "id" | "generation" | "goodGeneration" | "quarantinedGeneration" | "templateId"
  | "goodTemplateId" | "generationSince" | "kind" | "workloadFlags"
>;
export type TaskColumns = Columns<
  | "id" | "workload" | "generation" | "template" | "templateId" | "slot" | "agent" | "taskState"
  | "health" | "taskFlags" | "stateSince" | "healthySince" | "exitCode" | "attempts"
>;
export type AgentColumns = Columns<
  "agent" | "agentState" | "agentSince" | "agentDeadline" | "freeCpus" | "freeMemory" | "freeDisk"
>;

export interface Tables {
  workloads(page: number): WorkloadColumns;
  pages(table: number): number;
  workloadSpec(workload: number, generation: number): string | null;
  workloadName(workload: number): string | null;
  tasks(page: number): TaskColumns;
  taskDeadlines(page: number): number[];
  taskEnd(task: number): string | null;
  taskEndpoints(task: number[]): Columns<"task" | "port", "address" | "portName">;
  agents(page: number): AgentColumns;
  agentAttributes(agent: number): [string, string][] | null;
  resourceNames(): string[];
  agentResource(page: number, place: number): Columns<"total" | "free">;
  agentDevices(agent: number[], name: string): Columns<"agent" | "free">;
  agentDeviceIds(agent: number[], name: string): string[];
  volumes(
    workload: number, generation: number, template: number, page: number,
  ): Columns<"slot" | "agent">;
  suitableAgents(
    workload: number, generation: number, template: number, after: number,
  ): Columns<"agent" | "suitableFlags">;
  slotPlan(
    workload: number, count: number, options: number, maxUnavailable: number, maxSurge: number,
    minHealthy: number, backoffInitial: number, backoffFactor: number, backoffMax: number,
  ): Columns<"task" | "action" | "slot" | "agent" | "wakeAt" | "fuel">;
  slotStatus(
    workload: number, waiting: number, shape: string,
  ): Columns<"health" | "rollout" | "healthy" | "stale", "reason" | "message">;
  offers(page: number): Columns<"offer" | "key" | "agent" | "count">;
  offerDemands(page: number): Columns<"workload" | "generation" | "template">;
  refusals(page: number): Columns<"group" | "subject", "reason">;
  refusalDetails(page: number): Columns<"operation" | "code" | "slot">;
  calls(page: number): Columns<"call" | "callSince", "verb" | "caller">;
  callArguments(call: number): string | null;
  messages(page: number): Columns<"task" | "message", "body">;
  config(): string;
}

export type DemandColumns = [
  key: number[], workload: number[], generation: number[], template: number[], count: number[],
  placement: number[], priority: number[],
];

export interface Outcome {
  launch(
    group: number[], workload: number[], generation: number[], template: number[], slot: number[],
    offer: number[],
  ): void;
  launchEnvironment(row: number[], name: string[], value: string[]): void;
  launchResources(row: number[], name: string[], amount: number[]): void;
  kill(group: number[], task: number[], reason: number[]): void;
  forget(group: number[], task: number[]): void;
  setStatus(
    group: number, workload: number, generation: number, health: number, rollout: number,
    reason: string, message: string,
  ): void;
  setGoodGeneration(group: number, workload: number, generation: number): void;
  quarantine(group: number, workload: number, generation: number, reason: string): void;
  reply(group: number, call: number, answer: { tag: "ok" | "err"; val: string }): void;
  send(group: number, task: number, body: string): void;
  demand(...columns: DemandColumns): void;
  changeDemand(...columns: DemandColumns): void;
  demandAgent(key: number[], agent: number[]): void;
  demandChoices(key: number[], most: number[]): void;
  demandTogether(key: number[], min: number[], until: number[]): void;
  demandSparing(key: number[]): void;
  addDemand(
    workload: number, generation: number, tag: number, agent: number[], count: number[],
    options: number, priority: number, choices: number, min: number, until: number,
  ): void;
  syncDemand(workload: number[]): void;
  bytesLeft(): number;
  operationsLeft(): number;
  prices(): number[];
  wakeAt(at: number): void;
  wakeAtWall(at: number): void;
  note(workload: number, text: string): void;
}

/** Values are texts here: each side of the SDK has its own fast way to and from UTF-8. */
export interface State {
  get(key: string): string | null;
  set(group: number, key: string, value: string): void;
  delete(group: number, key: string): void;
  bytesLeft(): number;
  list(prefix: string, after: string): string[];
}

export interface Treaty {
  tables: Tables;
  outcome: Outcome;
  state: State;
  clock: Record<"now" | "wall" | "seed" | "turnNo", () => number>;
  limits: { all(): [string, number][] };
  log: { write(level: number, line: string): void };
}
