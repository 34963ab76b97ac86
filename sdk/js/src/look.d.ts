// One look at one workload: what it is given, and what it leaves behind.

import type { Offer, Run } from "./offers.js";
import type { Workload } from "./rows.js";
import type { Status, Template } from "./types.js";

/** A specification as it was read. */
export interface Known {
  generation: number;
  spec: unknown;
  template: Template;
}

/** The arguments of `outcome.add-demand` that the rows of one `Work.start` share. */
export type Terms = Record<
  "workload" | "generation" | "tag" | "options" | "priority" | "choices" | "min" | "until",
  number
>;

/** What a workload has asked for. Most ask for little, and a field that is absent costs nothing. */
export interface Memo {
  known?: Known;
  status?: Required<Status> & { generation: number };
  demand?: { terms: Terms; agents: number[]; counts: number[] }[];
  wakeAt?: number;
  wakeAtWall?: number;
  /** What it has read of others. */
  topics?: string[];
  /** For how many bytes of state its migration waits. */
  needed?: number;
}

export interface Look extends Memo {
  workload: Workload;
  known: Known;
  /** Whether it is `tend` that looks, and not a verb or `hear`. */
  isTending: boolean;
  offers?: Run[];
  offersByName?: Map<string, Offer[]>;
}
