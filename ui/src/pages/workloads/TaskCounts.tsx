import type { Schemas } from "@/api/client";
import { Meter } from "@/components/Meter";
import { count } from "@/format";

export function TaskCounts({ status }: { status: Schemas["ObjectStatus"] }) {
  const { desired, running, healthy, finished } = status.tasks;
  if (running === 0 && finished && status.health === "Healthy") {
    return <span className="muted nowrap">{count(finished)} finished</span>;
  }
  // Kinds without an instance count report 0 as desired.
  const total = desired || running;
  if (total === 0) return <span className="muted">–</span>;
  return (
    <Meter
      label="Healthy tasks"
      value={healthy}
      max={total}
      text={`${count(healthy)}/${count(total)}`}
      tone={healthy >= total ? "ok" : "warn"}
    />
  );
}
