import { Badge } from "@/components/Badge";
import { Card } from "@/components/Card";
import { Loaded } from "@/components/Loaded";
import type { ObjectKey } from "@/components/links";
import { StateBadge, toneOf } from "@/components/StateBadge";
import { humanize } from "@/format";
import { type Step, Steps } from "./Steps";
import { useSchedulerQuery } from "./useSchedulerQuery";

interface Phase {
  name: string;
  tasks: string[];
  atGate: boolean;
  /** One per replica, and only while the plan runs. */
  steps: { member: string; state: "pending" | "underWay" | "complete" }[];
}

interface Plan {
  name: string;
  state: "notStarted" | "underWay" | "complete" | "stopped";
  paused: boolean;
  phases: Phase[];
}

const ORDER: Plan["state"][] = ["underWay", "stopped", "complete", "notStarted"];

function displayed(state: string): string {
  return state === "underWay" ? "progressing" : state;
}

function stateOf(plan: Plan, { atGate, steps }: Phase): string {
  if (plan.state !== "underWay") return plan.state === "complete" ? "complete" : "";
  if (atGate) return "waitingAtGate";
  if (steps.length === 0) return "";
  if (steps.every(({ state }) => state === "complete")) return "complete";
  return steps.every(({ state }) => state === "pending") ? "pending" : "progressing";
}

function stepOf(plan: Plan, phase: Phase): Step {
  const state = stateOf(plan, phase);
  return {
    title: phase.name,
    state: humanize(state),
    tone: state === "waitingAtGate" ? "warn" : toneOf(state),
    isCurrent: state === "waitingAtGate" || state === "progressing",
    detail: (
      <div className="stack tight">
        {phase.tasks.length > 0 && `Tasks: ${phase.tasks.join(", ")}`}
        <div className="row">
          {phase.steps.map((step) => (
            <Badge key={step.member} tone={toneOf(displayed(step.state))}>
              {step.member}: {displayed(step.state)}
            </Badge>
          ))}
        </div>
      </div>
    ),
  };
}

export function StatefulPlans({ object }: { object: ObjectKey }) {
  const query = useSchedulerQuery<{ items: Plan[] }>("stateful", "plans", object);
  return (
    <Loaded query={query}>
      {({ items }) =>
        items
          .toSorted((a, b) => ORDER.indexOf(a.state) - ORDER.indexOf(b.state))
          .map((plan) => (
            <Card
              key={plan.name}
              title={plan.name}
              actions={<StateBadge state={plan.paused ? "paused" : displayed(plan.state)} />}
            >
              {plan.phases.length > 0 ? (
                <Steps steps={plan.phases.map((phase) => stepOf(plan, phase))} />
              ) : (
                <p className="muted">This plan has no phases.</p>
              )}
            </Card>
          ))
      }
    </Loaded>
  );
}
