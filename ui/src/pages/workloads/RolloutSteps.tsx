import type { Schemas } from "@/api/client";
import { Card } from "@/components/Card";
import { StateBadge, toneOf } from "@/components/StateBadge";
import { count } from "@/format";
import { type Step, Steps } from "./Steps";

interface StepSpec {
  share: number | string;
  soak?: string | null;
  gates?: string[];
  analysis?: object;
}

function condition({ soak, gates = [], analysis }: StepSpec): string {
  const parts = [
    gates.length > 0 && `Gates: ${gates.join(", ")}`,
    analysis && "Canary analysis",
    soak && `Soak for ${soak}`,
  ];
  return parts.filter(Boolean).join(" · ") || "Manual promotion";
}

/**
 * How many steps are complete, or `undefined` if the status does not tell. The scheduler reports
 * its position only as the prefix of the message, and omits it after the last declared step.
 */
function completed({ status, goodGeneration }: Schemas["ObjectView"], declared: number) {
  if (status.rollout?.state === "complete") return declared + 1;
  const position = /^step (\d+) of/.exec(status.message ?? "");
  if (position) return Number(position[1]) - 1;
  const isUpdating = status.rollout?.state === "progressing" && goodGeneration > 0;
  return isUpdating && !/^(paused by|it) /.test(status.message ?? "") ? declared : undefined;
}

/** The `update.steps` of a Service, followed by the implicit step to all instances. */
export function RolloutSteps({ view }: { view: Schemas["ObjectView"] }) {
  const declared = (view.spec as { update?: { steps?: StepSpec[] } }).update?.steps ?? [];
  const { rollout, health } = view.status;
  if (declared.length === 0 || !rollout) return null;
  const done = completed(view, declared.length);
  const steps = [
    ...declared.map((step) => ({
      title: typeof step.share === "number" ? count(step.share, "instance") : step.share,
      detail: condition(step),
    })),
    { title: "All instances", detail: "Rolling update" },
  ].map((step, index): Step => {
    const base = { ...step, isCurrent: index === done };
    if (done === undefined) return { ...base, state: "", tone: "muted" };
    if (index < done) return { ...base, state: "Complete", tone: "ok" };
    if (index > done) return { ...base, state: "Pending", tone: "muted" };
    return { ...base, state: health === "Suspended" ? "Waiting" : health, tone: toneOf(health) };
  });
  return (
    <Card title="Rollout steps" actions={<StateBadge state={rollout.state} />}>
      <Steps steps={steps} />
    </Card>
  );
}
