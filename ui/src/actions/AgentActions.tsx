import { Ban, LogOut, Play } from "lucide-react";
import type { Schemas } from "@/api/client";
import { ActionButton } from "./ActionButton";
import { type Action, idNumber } from "./action";
import { affectedTasks } from "./affectedTasks";
import { DURATIONS, REASON } from "./fields";

type Agent = Schemas["AgentView"];

function drain({ id, name }: Agent): Action {
  return {
    label: "Drain",
    icon: LogOut,
    title: `Drain ${name}`,
    done: `Draining ${name}`,
    style: "danger",
    propose: async () => ({
      effect: (
        <>
          <p>
            The agent gets no new tasks, and its tasks migrate within their disruption budgets.
            Tasks with volumes cannot migrate. Any task that remains at the deadline is stopped.
          </p>
          {await affectedTasks({ agent: id })}
        </>
      ),
      fields: [
        { ...REASON, required: false },
        { name: "deadline", label: "Deadline", options: { "": "None", ...DURATIONS } },
      ],
      request: ({ reason, deadline }) => ({
        drainAgent: { agent: idNumber(id), reason, deadline },
      }),
    }),
  };
}

function cordon({ id, name }: Agent): Action {
  return {
    label: "Cordon",
    icon: Ban,
    title: `Cordon ${name}`,
    done: `Cordoned ${name}`,
    propose: () => ({
      effect: (
        <p>
          The agent gets no new tasks until you resume it. Its tasks keep running, but Daemon tasks
          and tasks with volumes are neither restarted nor updated: one that crashes stays down.
        </p>
      ),
      fields: [{ ...REASON, required: false }],
      request: ({ reason }) => ({ cordonAgent: { agent: idNumber(id), reason } }),
    }),
  };
}

function resume({ id, name }: Agent): Action {
  return {
    label: "Resume",
    icon: Play,
    title: `Resume ${name}`,
    done: `Resumed ${name}`,
    propose: () => ({
      effect: <p>The agent accepts new tasks again. Tasks that have migrated do not move back.</p>,
      request: () => ({ resumeAgent: { agent: idNumber(id) } }),
    }),
  };
}

export function AgentActions({ agent, small }: { agent: Agent; small?: boolean }) {
  if (agent.state === "gone") return null;
  const actions = [
    agent.drain || agent.cordon ? resume(agent) : cordon(agent),
    !agent.drain && drain(agent),
  ];
  return actions.map(
    (action) => action && <ActionButton key={action.label} action={action} small={small} />,
  );
}
