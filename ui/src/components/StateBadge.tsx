import { humanize } from "@/format";
import { Badge, type Tone } from "./Badge";
import { ToneIcon } from "./ToneIcon";

const STATES: [Tone, string[]][] = [
  ["ok", ["healthy", "synced", "running", "ready", "complete", "succeeded", "done", "healed"]],
  ["ok", ["leader", "follower", "alive", "deployed"]],
  ["info", ["progressing", "staging", "starting", "creating", "waiting", "active", "standby"]],
  ["warn", ["held"]],
  [
    "warn",
    ["outofsync", "suspended", "paused", "stopping", "draining", "cordoned", "unready", "open"],
  ],
  ["bad", ["degraded", "missing", "failed", "lost", "unhealthy", "unreachable", "rolledback"]],
];

/** The tone of a health, sync, task, rollout, agent or member state. */
export function toneOf(state: string): Tone {
  return STATES.find(([, states]) => states.includes(state.toLowerCase()))?.[0] ?? "muted";
}

export function StateBadge({ state }: { state: string }) {
  const tone = toneOf(state);
  return (
    <Badge tone={tone}>
      <ToneIcon tone={tone} size={12} />
      {humanize(state)}
    </Badge>
  );
}
