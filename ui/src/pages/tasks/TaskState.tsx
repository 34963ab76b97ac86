import type { Schemas } from "@/api/client";
import { StateBadge } from "@/components/StateBadge";

/** One badge for a task's state and its checks. */
export function TaskState({ task: { state, health, ready } }: { task: Schemas["TaskRow"] }) {
  if (state !== "running") return <StateBadge state={state} />;
  if (health === "unhealthy") return <StateBadge state={health} />;
  return <StateBadge state={ready ? state : "unready"} />;
}
