// The public types that have no code of their own.

import type { Demand } from "./demand.js";
import type { Kept } from "./kept.js";
import type { Agent, Task } from "./rows.js";
import type { Schema } from "./schema.js";
import type { Seat } from "./seat.js";
import type { Work } from "./work.js";

/** Schemas by the names of their fields. */
export type Fields = Readonly<Record<string, Schema<unknown>>>;

/** What is read by a schema, or by the fields of one: `Infer<typeof spec>`. */
export type Infer<S> = S extends Schema<infer T> ? T : Flat<Present<S> & Absent<S>>;

type Present<F> = { readonly [K in keyof F as undefined extends Of<F[K]> ? never : K]: Of<F[K]> };
type Absent<F> = { readonly [K in keyof F as undefined extends Of<F[K]> ? K : never]?: Of<F[K]> };
type Of<S> = S extends Schema<infer T> ? T : never;
type Flat<T> = { [K in keyof T]: T[K] } & {};

/** What can be said of any field. */
export interface About<Written> {
  /** A sentence for people, which editors show. */
  description?: string;
  /** What holds where nothing is written, as a manifest would write it. */
  default?: Written;
}

/** A JSON object of a form that the SDK does not know. */
export type Document = Readonly<Record<string, any>>;

/** One thing that must hold where a task goes; `attribute` makes it. */
export type Constraint = Readonly<{ attribute: string; [rule: string]: string | number | true }>;

/** A kind of manifest, and what is to be done about one. `C` is the framework's configuration. */
export interface Kind<F extends Fields, C> {
  /** A sentence for people, which editors show. */
  description?: string;
  /** Its own fields. They stand beside those of every task: `run`, `resources` and so on. */
  spec: F;
  /** The field that says how many tasks are to run, for `kelson status`. */
  count?: keyof F & string;
  /** Whether it wants a task on each agent: it is tended whenever agents change. */
  perAgent?: boolean;
  /** Whether agents restart its failed tasks in place, even without a control plane. */
  restartsInPlace?: boolean;
  /** Whether manifests may have `autoscale`, which then sets the field that `count` names. */
  autoscales?: boolean;
  /** What holds for the tasks of each of its workloads, beside the constraints of the manifest. */
  constraints?: readonly Constraint[];
  /** The variables that it gives to tasks, so that manifests may name them. */
  variables?: readonly string[] | ((spec: Infer<F>) => readonly string[]);
  /** Counts the forms that its kept values have had, from 0; raise it where they need `migrate`. */
  keptForm?: number;
  /**
   * Says all that is wanted for one workload, whenever something about it has changed. A
   * `UserError` makes the workload Degraded; what was asked for until then holds.
   */
  tend(work: Work<Infer<F>, C>): void;
  /** Says what is wrong beyond the schema. `whole` has the fields of every task too. */
  validate?(spec: Infer<F>, whole: Document): Iterable<Problem> | undefined;
  /**
   * Says what cannot change from `before`, so that `kelson plan` tells and the commit is not
   * accepted. It is not asked of every change: `tend` has the last word.
   */
  validateChange?(spec: Infer<F>, before: Infer<F>): Iterable<Problem> | undefined;
  /**
   * Brings what is kept of a workload from an earlier form to `keptForm`: once, before `tend`,
   * `hear` or a verb of the kind sees it. Its writes become true together, so they must be no more
   * than one turn holds. After a `UserError` none does: the workload is Degraded, and it is asked
   * again at the next look.
   */
  migrate?(work: Handle<Infer<F>, C>, from: number): void;
  /**
   * Takes what tasks have said, those of each in their order; `tend` follows. They are gone after
   * this turn, so keep what matters. Where one turn cannot hold all that comes of them, the same
   * come again.
   */
  hear?(work: Handle<Infer<F>, C>, messages: readonly Message[]): void;
  /**
   * Verbs that change something of the workload that their argument `name` names; `tend` follows.
   * What they return is the answer. After a `UserError` nothing is done.
   */
  calls?: Record<string, (work: Handle<Infer<F>, C>, call: Call) => unknown>;
  /** Verbs that only read, about the workload that their argument `name` names. */
  queries?: Record<string, (work: View<Infer<F>, C>, query: Query) => unknown>;
}

/** A workload outside `tend`, which alone starts tasks, waits and says the status. */
export type Handle<S, C> = Omit<Work<S, C>, "start" | "say" | "hasPassed" | `wakeAt${string}`>;

/** A workload of which nothing can be changed. */
export type View<S, C> = Omit<
  Handle<S, C>,
  "kill" | "forget" | "send" | "note" | "declareGood" | "quarantine" | "separately"
>;

/** What is left of a workload that was removed. */
export interface Remains<C> {
  readonly id: number;
  readonly seat: Seat<C>;
  /** As `Work.kept`. */
  kept<T>(name: string, schema: Schema<T>): Kept<T>;
}

/** Something wrong with a specification. */
export interface Problem {
  /**
   * A field, or the way to one, which becomes file, line and column: `"count"`,
   * `["ports", 0, "name"]`. Absent: all of it.
   */
  field?: string | readonly (string | number)[];
  /** What is wrong, and what to do. */
  message: string;
}

/** A verb that only reads. */
export interface Query {
  readonly verb: string;
  /** Any JSON; `schema.parse(query.args)` gives it a type. */
  readonly args: unknown;
}

/** A verb that changes something. */
export interface Call extends Query {
  /** Who asks. */
  readonly caller: string;
  /** Cluster time in ms at which it came. */
  readonly since: number;
}

/** What a task has said over its socket. */
export interface Message {
  /** It may have ended since. */
  readonly task: Task;
  /** Its number among those of the task, from 1. */
  readonly number: number;
  /** Any JSON. */
  readonly body: unknown;
}

/** How a workload does. */
export interface Status {
  health: "healthy" | "progressing" | "degraded" | "suspended";
  /** Absent: `complete` where it is healthy, and otherwise `progressing`. */
  rollout?: "progressing" | "complete" | "rolledBack" | "paused";
  /** One word: `CrashLoop`. */
  reason?: string;
  /** One sentence for people. */
  message?: string;
}

/** Why a task is ended. Only `unhealthy` counts as a failure in `attempts`. */
export type KillReason = "replaced" | "scaledDown" | "removed" | "unhealthy";

/** A slot that wants a task: its number, or that and the only agent that will do. */
export type Start = number | { readonly slot: number; readonly agent: number };

/** How tasks are started: what `demand()` has built, or the same as a literal. */
export type How = Demand | StartOptions;

/** All that a `Demand` can say. */
export interface StartOptions {
  /** Of which generation; absent: the newest. */
  generation?: number;
  /** Variables that go over those of the template: 32 for a task, of 4,096 bytes together. */
  variables?: (slot: number) => Readonly<Record<string, string>>;
  /** Less than the template asks for: bytes of `memory` and `disk`, thousandths of all others. */
  takeLess?: (slot: number) => Readonly<Record<string, number>>;
  /** The only agent that will do, for slots that name none. */
  agent?: number;
  /** On how many agents room is wanted so that `choose` has a choice, 64 at the most. */
  choices?: number;
  /** Picks one of the agents with room. Nothing: this slot and those behind it wait. */
  choose?: (agents: readonly Agent[], slot: number) => Agent | undefined;
  /**
   * At least `min` start at once or none does; absent: all. Until the cluster time `until` the
   * kernel may hold room back for them. Keep that time the same from look to look. Slots that are
   * bound to an agent, by name or by their volumes, start together only with those of that agent.
   */
  together?: { min?: number; until?: number };
  /** Whether nobody is to give way to them: they wait for room that comes free. */
  sparing?: boolean;
  /**
   * Which tasks of the seat get room first, higher before lower; absent: 0. Starts of one look that
   * differ in nothing else wait as the first of them says.
   */
  priority?: number;
}

/** What came of `Work.start`. */
export interface Started {
  /** The slots that get a task in this turn. */
  started: number[];
  /** The slots that still wait. */
  waiting: number[];
}

/** What a specification says of its tasks, as far as it matters to whoever starts them. */
export interface Template {
  readonly placement: "spread" | "pack";
  /** A slot has one task at a time then, always on one agent. */
  readonly hasVolumes: boolean;
  /** An agent has one such task at a time. */
  readonly hasFixedPort: boolean;
  /** What one task asks for, in messages: `0.5 cpus and 256Mi`. */
  readonly shape: string;
}

/** A number of tasks, or a share of all. */
export type Amount = number | `${number}%`;

/** How a new version is rolled out. */
export interface Rolling {
  /** How many tasks may be away meanwhile; at least 1 where there is no surge. */
  readonly maxUnavailable: Amount;
  /** How many new tasks may run beside those that they replace. */
  readonly maxSurge: Amount;
  /** For how many ms a new task must be healthy to count. */
  readonly minHealthyTime: number;
}

/** How the slots do, as `Slots.keep` has found them. */
export interface SlotsReport {
  /** What it has said. */
  status: Required<Status>;
  /** How many have a task that has proved healthy. */
  healthy: number;
  /** How many have a task that is to be replaced. */
  stale: number;
  /** Those that wait for room. */
  waiting: number[];
}

/** Where a task can be reached. One without ports has an empty name and port 0. */
export interface Endpoint {
  readonly task: number;
  readonly address: string;
  readonly name: string;
  readonly port: number;
}

/** Something that was asked for in the last turn, and not done. */
export interface Refusal {
  readonly operation:
    | "launch" | "kill" | "forget" | "status" | "declareGood" | "quarantine" | "note" | "demand"
    | "write" | "reply" | "send" | "other";
  /** Why, for the scheduler. */
  readonly code:
    | "notOffered" | "unknown" | "over" | "quarantined" | "noPlace" | "namespaceLimit" | "beyond"
    | "other";
  /** Why, for people. */
  readonly reason: string;
  /** The id of the task, workload or call that it named, or 0. */
  readonly subject: number;
  /** The slot of a launch. */
  readonly slot: number;
}
