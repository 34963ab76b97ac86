import { FastForward, Pause, Play, RotateCw, Square, Undo2 } from "lucide-react";
import type { Schemas } from "@/api/client";
import { DriftFields } from "@/changes/DriftFields";
import { Facts } from "@/components/Facts";
import type { ObjectKey } from "@/components/links";
import { Message } from "@/components/Message";
import type { Action } from "./action";
import { affectedTasks } from "./affectedTasks";
import { parseVariables, VARIABLES } from "./fields";
import { CLUSTER_KINDS, nameOf } from "./objects";

function call(framework: string, verb: string, object: ObjectKey, more = {}): Schemas["Request"] {
  const { kind, namespace, name } = object;
  return {
    callFramework: { framework, namespace, verb, arguments: { name: `${kind}/${name}`, ...more } },
  };
}

export function restart(object: ObjectKey): Action {
  return {
    label: "Restart",
    icon: RotateCw,
    title: `Restart ${nameOf(object)}`,
    done: `Restarting ${nameOf(object)}`,
    namespace: object.namespace,
    propose: async () => ({
      effect: (
        <>
          <p>
            The scheduler replaces the tasks as in any update, including rollout steps and gates.
            The specification and image digests stay the same.
          </p>
          {await affectedTasks(object)}
        </>
      ),
      request: () => ({ restartWorkload: { object } }),
    }),
  };
}

export function runJob(object: ObjectKey): Action {
  return {
    label: "Run now",
    icon: Play,
    title: `Run ${nameOf(object)}`,
    done: nameOf(object),
    style: "primary",
    namespace: object.namespace,
    propose: () => ({
      effect: (
        <p>
          A new run starts, without waiting for a schedule or for the jobs in <code>after</code>.
        </p>
      ),
      fields: [VARIABLES],
      request: ({ variables }) =>
        call("batch", "run", object, { parameters: parseVariables(variables) }),
    }),
  };
}

export function cancelRuns(object: ObjectKey): Action {
  return {
    label: "Cancel runs",
    icon: Square,
    title: `Cancel the runs of ${nameOf(object)}`,
    done: nameOf(object),
    style: "danger",
    namespace: object.namespace,
    propose: async () => ({
      effect: (
        <>
          <p>All active runs stop and are not retried.</p>
          {await affectedTasks(object)}
        </>
      ),
      request: () => call("batch", "cancel", object),
    }),
  };
}

const ROLLOUT = {
  promote: [
    "Promote",
    FastForward,
    "The rollout advances past its current step, skipping that step's soak and gates.",
  ],
  pause: [
    "Pause",
    Pause,
    "No further slots are updated until you resume or commit another version.",
  ],
  resume: [
    "Resume",
    Play,
    "A paused rollout continues. If a gate has failed, the step's gates run again.",
  ],
} as const;

export function steerRollout(
  verb: keyof typeof ROLLOUT,
  object: ObjectKey,
  { message, generation, rollout }: Schemas["ObjectStatus"],
): Action {
  const [word, icon, effect] = ROLLOUT[verb];
  return {
    label: `${word} rollout`,
    icon,
    title: `${word} the rollout of ${nameOf(object)}`,
    done: nameOf(object),
    style: verb === "promote" ? "primary" : undefined,
    namespace: object.namespace,
    propose: () => ({
      effect: (
        <>
          <p>{effect}</p>
          <Facts items={[["Status", message && <Message key="status" text={message} />]]} />
        </>
      ),
      // A pause is safe at any step. The others must not act on one that the user has not seen.
      request: () =>
        call("service", verb, object, verb === "pause" ? {} : { generation, step: rollout?.step }),
    }),
  };
}

export function revertDrift(item: Schemas["DriftRow"]): Action {
  const { object } = item;
  const isPrivileged = CLUSTER_KINDS.includes(object.kind) && object.kind !== "Framework";
  return {
    label: "Revert",
    icon: Undo2,
    title: `Revert ${nameOf(object)} to git`,
    done: `Reverted ${nameOf(object)}`,
    role: isPrivileged ? "admin" : undefined,
    namespace: object.namespace,
    propose: () => ({
      effect: (
        <>
          <p>All manual changes to the object are discarded. This can start a rollout.</p>
          <DriftFields item={item} />
        </>
      ),
      request: () => ({ setField: { object, path: "/spec", value: null } }),
    }),
  };
}
