import { ActionButton } from "@/actions/ActionButton";
import { revertDrift } from "@/actions/workload";
import type { Schemas } from "@/api/client";
import { DriftFields } from "@/changes/DriftFields";
import { Badge } from "@/components/Badge";
import { Card } from "@/components/Card";
import { CopyButton } from "@/components/CopyButton";
import { ObjectLink, TaskLink } from "@/components/links";
import { StateBadge } from "@/components/StateBadge";
import { Time } from "@/components/Time";
import { count, humanize } from "@/format";
import "./gitops.css";

const MANUAL_EDITS = ["changed", "added", "removed"];

export function DriftItem({ item }: { item: Schemas["DriftRow"] }) {
  const { object, origin, severity, healedAt } = item;
  const isOpen = item.state === "open";
  const isRevertible =
    isOpen &&
    item.plane === "specification" &&
    item.fields.some(({ op }) => MANUAL_EDITS.includes(op));
  const accept = `kelson drift accept ${object.kind}/${object.name} -n ${object.namespace} | git apply`;
  return (
    <Card
      flush
      title={
        <>
          {object.kind} <ObjectLink object={object} /> {item.task && <TaskLink id={item.task} />}
        </>
      }
      actions={
        <>
          <StateBadge state={item.state} />
          <Badge tone={isOpen && severity === "high" ? "bad" : "muted"}>
            {humanize(severity)} severity
          </Badge>
          {isRevertible && <ActionButton action={revertDrift(item)} small />}
        </>
      }
    >
      <DriftFields item={item} />
      <div className="drift-footer row muted">
        <span>
          First seen <Time at={item.firstSeen} />
        </span>
        {healedAt && (
          <span>
            Healed <Time at={healedAt} />
          </span>
        )}
        {item.count > 1 && <span>Seen {count(item.count, "time")}</span>}
        <span>Policy: {item.policy}</span>
        {origin && (
          <span className="mono">
            {origin.file}:{origin.line}
          </span>
        )}
        {isRevertible && (
          <span className="drift-accept">
            To keep it: <code>{accept}</code>
            <CopyButton text={accept} />
          </span>
        )}
      </div>
    </Card>
  );
}
