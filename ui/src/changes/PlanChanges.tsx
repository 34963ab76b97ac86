import { Fragment } from "react";
import type { Schemas } from "@/api/client";
import { objectId } from "@/components/links";
import { Notice } from "@/components/Notice";
import { count } from "@/format";
import { ChangeBlock } from "./ChangeBlock";
import { KeptTable } from "./KeptTable";
import { ShowMore } from "./ShowMore";
import { TextDiff } from "./TextDiff";
import type { Plan } from "./usePlan";
import { Value } from "./Value";

const WITHOUT_FIELDS: Record<Schemas["PlannedOperation"], string> = {
  create: "It is created with default values.",
  update: "It runs as a hook.",
  delete: "It is deleted, and its tasks stop.",
  transfer: "Another source takes it over, and its tasks keep running.",
};

function Fields({ change: { fields, operation } }: { change: Schemas["PlannedChange"] }) {
  if (fields.length === 0) return <p className="change-note muted">{WITHOUT_FIELDS[operation]}</p>;
  return (
    <table className="change-fields">
      <thead>
        <tr>
          <th>Field</th>
          <th>Live</th>
          <th>Planned</th>
        </tr>
      </thead>
      <tbody>
        {fields.map(({ path, before, after, text }) => (
          <Fragment key={path}>
            <tr>
              <td className="mono">{path}</td>
              <td>
                <Value value={before} tone="bad" />
              </td>
              <td>
                <Value value={after} tone="ok" />
              </td>
            </tr>
            {text && (
              <tr>
                <td colSpan={3}>
                  <TextDiff {...text} />
                </td>
              </tr>
            )}
          </Fragment>
        ))}
      </tbody>
    </table>
  );
}

export function PlanChanges({ plan }: { plan: Plan }) {
  return (
    <>
      <ShowMore items={plan.changes}>
        {(change) => (
          <ChangeBlock
            key={objectId(change.object)}
            operation={change.operation}
            subject={change.object}
            origin={change.origin}
          >
            <Fields change={change} />
          </ChangeBlock>
        )}
      </ShowMore>
      <KeptTable rows={plan.kept} />
      {plan.omitted > 0 && (
        <Notice tone="warn">
          This view omits {count(plan.omitted, "object")}. <code>kelson plan</code> lists all of
          them.
        </Notice>
      )}
    </>
  );
}
