import { objectId } from "@/components/links";
import { PlanChanges } from "./PlanChanges";
import { PlanSummary } from "./PlanSummary";
import type { Plan } from "./usePlan";

interface Props {
  plan: Plan;
  ignoredHolds?: string[];
  heldObjects?: string[];
}

/** A plan in an action's dialog, without the holds that it releases or what others still hold. */
export function PlanEffect({ plan, ignoredHolds, heldObjects = [] }: Props) {
  const changes = plan.changes.filter(
    ({ operation, object }) => operation !== "delete" || !heldObjects.includes(objectId(object)),
  );
  const withheld = plan.changes.length - changes.length;
  const summary = withheld
    ? `${plan.summary}; another hold keeps ${withheld} of those to delete`
    : plan.summary;
  const holds = plan.holds.filter(({ reason }) => !ignoredHolds?.includes(reason));
  // An action applies its revision without waiting for a promotion.
  const warnings = plan.warnings.filter(({ message }) => !message.endsWith("when it is promoted"));
  return (
    <>
      <PlanSummary plan={{ ...plan, holds, warnings, summary }} />
      <PlanChanges plan={{ ...plan, changes }} />
    </>
  );
}
