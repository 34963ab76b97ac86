import type { LucideIcon } from "lucide-react";
import type { ReactNode } from "react";
import type { Schemas } from "@/api/client";

/** An input of an action's dialog. */
export interface Field {
  name: string;
  label: string;
  hint?: string;
  required?: boolean;
  multiline?: boolean;
  /** Labels by value. The first is the default. */
  options?: Record<string, string>;
  /** Returns an error message for an invalid value. */
  validate?(value: string): string | undefined;
}

/** The effect of an action as the user reviews it, and the request that has this effect. */
export interface Proposal {
  effect: ReactNode;
  /** A revision whose plan is part of the effect. */
  plan?: {
    source: string;
    revision: string;
    ignoredHolds?: string[];
    /** The IDs of objects that stay, because another hold guards their deletion. */
    heldObjects?: string[];
  };
  fields?: Field[];
  /** Absent if the action is impossible, which `effect` explains. Empty fields have no value. */
  request?(values: Partial<Record<string, string>>): Schemas["Request"];
}

/** A change to the cluster that a user can request. */
export interface Action {
  label: string;
  icon: LucideIcon;
  title: string;
  /** The message after the request is committed. */
  done: string;
  style?: "primary" | "danger";
  /** Whether the kernel omits the request from the audit log. */
  isUnaudited?: boolean;
  /** The required role; `operator` by default. */
  role?: "admin";
  /** Where the role is required; cluster-wide by default. */
  namespace?: string;
  /** Called once, when the dialog opens. Live updates cannot change what the user confirms. */
  propose(): Proposal | Promise<Proposal>;
}

/** Requests identify tasks and agents by the number in their ID. */
export function idNumber(id: string): number {
  return Number(id.slice(id.indexOf("_") + 1));
}
