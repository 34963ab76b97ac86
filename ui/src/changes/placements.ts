import { type ObjectKey, objectId } from "@/components/links";
import type { Plan } from "./usePlan";

/** A task that a plan starts or stops. */
export interface Placement {
  step: number;
  workload: ObjectKey;
  /** The namespace and task name. */
  task: string;
  agent?: string;
  /** Absent for a task that starts. */
  stopReason?: string;
}

export function placementsOf({ preview, taskAgents }: Plan): Placement[] {
  // A task that starts within the preview has no ID by which to find its agent.
  const started = new Map<string, string>();
  const steps = preview?.steps.filter(({ launches, stops }) => launches.length + stops.length > 0);
  return (steps ?? []).flatMap(({ launches, stops }, index) => {
    const base = (workload: ObjectKey, task: string) => ({
      step: index + 1,
      workload,
      task: `${workload.namespace}/${task}`,
    });
    const rows: Placement[] = stops.map(({ workload, task, id, reason }) => ({
      ...base(workload, task),
      agent: id ? taskAgents[id] : started.get(objectId(workload) + task),
      stopReason: reason,
    }));
    for (const { workload, task, agent } of launches) {
      started.set(objectId(workload) + task, agent);
      rows.push({ ...base(workload, task), agent });
    }
    return rows;
  });
}

export function byAgent(
  placements: Placement[],
): Map<string, { starts: string[]; stops: string[] }> {
  const agents: ReturnType<typeof byAgent> = new Map();
  for (const { agent, task, stopReason } of placements) {
    if (!agent) continue;
    const changes = agents.get(agent) ?? { starts: [], stops: [] };
    changes[stopReason ? "stops" : "starts"].push(task);
    agents.set(agent, changes);
  }
  return agents;
}
