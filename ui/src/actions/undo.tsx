import { Undo2 } from "lucide-react";
import { api, unwrap } from "@/api/client";
import { Value } from "@/changes/Value";
import type { ObjectKey } from "@/components/links";
import { Notice } from "@/components/Notice";
import { Table } from "@/components/Table";
import { count } from "@/format";
import type { Action } from "./action";
import { REASON } from "./fields";
import { nameOf } from "./objects";
import { PlanWarnings } from "./PlanWarnings";

/** Returns one workload to an earlier release; by default as `kelson rollout undo` does. */
export function undoRollout(object: ObjectKey, choice: { to?: number; abort?: boolean }): Action {
  return {
    label: choice.abort ? "Abort rollout" : choice.to ? "Restore" : "Roll back",
    icon: Undo2,
    title: `${choice.abort ? "Abort the rollout of" : "Roll back"} ${nameOf(object)}`,
    done: `Rolling back ${nameOf(object)}`,
    namespace: object.namespace,
    async propose() {
      const query = { ...object, ...choice };
      const plan = await unwrap(api.GET("/v1/plan/undo", { params: { query } }));
      const { generation, release, restores, target } = plan;
      const anyway = restores?.state === "rolledBack";
      return {
        effect: (
          <>
            <p>
              This returns from release {release} to release {target.release}, and replaces{" "}
              {count(plan.replacedTasks, "task")}. The count and secrets stay as they are. It lasts
              until git has a new release.
            </p>
            {anyway && (
              <Notice tone="warn" title={`Release ${target.release} was rolled back`}>
                Restoring it runs it again.
              </Notice>
            )}
            <PlanWarnings warnings={plan.warnings} />
            <Table
              label="Changed fields"
              rows={plan.fields}
              rowKey={(row) => row.path}
              columns={[
                { header: "Field", cell: (row) => <code>{row.path}</code> },
                { header: "Now", cell: (row) => <Value value={row.before} tone="bad" /> },
                { header: "After", cell: (row) => <Value value={row.after} tone="ok" /> },
              ]}
            />
          </>
        ),
        fields: [REASON],
        request: ({ reason = "" }) => ({
          undoRollout: { object, generation, release, to: target.generation, anyway, reason },
        }),
      };
    },
  };
}
