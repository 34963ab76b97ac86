import type { Schemas } from "@/api/client";
import { useApi } from "@/api/useApi";
import { type ObjectKey, objectId } from "@/components/links";
import { ActionButton } from "./ActionButton";
import { CLUSTER_KINDS } from "./objects";
import { SourceActions } from "./SourceActions";
import { toggleSync } from "./sync";
import { undoRollout } from "./undo";
import { cancelRuns, restart, runJob, steerRollout } from "./workload";

const AT_A_STEP = [
  "Canary",
  "Soaking",
  "Gated",
  "GateFailed",
  "Analyzing",
  "AnalysisInconclusive",
  "AnalysisFailed",
];

interface Props {
  object: ObjectKey;
  status: Schemas["ObjectStatus"];
}

export function WorkloadActions({ object: { kind, namespace, name }, status }: Props) {
  const object = { kind, namespace, name };
  const sources = useApi("/v1/sources", { namespace }).data?.items ?? [];
  if (kind === "Source" || kind === "Environment") {
    const declared = sources.find(
      ({ settings }) => settings && objectId(settings.object) === objectId(object),
    );
    return declared && <SourceActions source={declared} />;
  }
  if (status.standing === "removed") return null;

  const owner = sources.find((source) => source.status.name === status.source);
  const reason = status.reason ?? "";
  const isService = kind === "Service";
  const isJob = kind === "Job" || kind === "CronJob";
  const isLongRunning =
    !isJob && !["Route", "Volume", "BackupStore", ...CLUSTER_KINDS].includes(kind);
  const actions = [
    isService && AT_A_STEP.includes(reason) && steerRollout("promote", object, status),
    isService &&
      status.rollout?.state === "progressing" &&
      status.generation > 1 &&
      steerRollout("pause", object, status),
    isService &&
      ["Paused", "GateFailed", "AnalysisFailed"].includes(reason) &&
      steerRollout("resume", object, status),
    isJob && runJob(object),
    isJob && status.tasks.running > 0 && cancelRuns(object),
    isLongRunning &&
      status.generation > 1 &&
      undoRollout(object, { abort: isService && [...AT_A_STEP, "Paused"].includes(reason) }),
    isLongRunning && restart(object),
    owner && toggleSync(owner.status, object),
  ];
  return actions.map((action) => action && <ActionButton key={action.label} action={action} />);
}
