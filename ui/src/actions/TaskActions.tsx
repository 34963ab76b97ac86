import { Square } from "lucide-react";
import type { Schemas } from "@/api/client";
import { ActionButton } from "./ActionButton";
import { type Action, idNumber } from "./action";

type Task = Schemas["TaskRow"];

function stop({ id, name, agent, agentName, workload }: Task): Action {
  return {
    label: "Stop",
    icon: Square,
    title: `Stop ${name}`,
    done: `Stopping ${name}`,
    style: "danger",
    namespace: workload.namespace,
    propose: () => ({
      effect: (
        <p>
          Task <strong>{id}</strong> on {agentName ?? agent} gets its stop signal, without waiting
          for a replacement. Its scheduler decides whether to start another. The stop is reported as
          drift.
        </p>
      ),
      request: () => ({ stopTask: { task: idNumber(id) } }),
    }),
  };
}

export function TaskActions({ task, small }: { task: Task; small?: boolean }) {
  const isActive = ["staging", "starting", "running"].includes(task.state);
  return isActive && <ActionButton action={stop(task)} small={small} />;
}
