import { useMemo } from "react";
import type { Schemas } from "@/api/client";
import { PlanChanges } from "@/changes/PlanChanges";
import { PlanSummary } from "@/changes/PlanSummary";
import { byAgent, placementsOf } from "@/changes/placements";
import { type Plan, usePlan } from "@/changes/usePlan";
import { Badge } from "@/components/Badge";
import { Card } from "@/components/Card";
import { Loaded } from "@/components/Loaded";
import { AgentLink } from "@/components/links";
import { Notice } from "@/components/Notice";
import { Table } from "@/components/Table";
import { humanize } from "@/format";
import { ClusterMap } from "@/pages/cluster/ClusterMap";

function Effects({ plan }: { plan: Plan }) {
  const placements = useMemo(() => placementsOf(plan), [plan]);
  const changes = useMemo(() => byAgent(placements), [placements]);
  if (placements.length === 0) return <PlanChanges plan={plan} />;
  return (
    <>
      <Card title="Placements">
        <ClusterMap changes={changes} />
      </Card>
      <div className="plan-columns">
        <div className="stack">
          <PlanChanges plan={plan} />
        </div>
        <Card title="Order of starts and stops" flush>
          <Table
            label="Planned tasks"
            rows={placements}
            rowKey={(_, index) => index}
            columns={[
              { header: "Step", cell: ({ step }) => step },
              {
                header: "Change",
                cell: ({ stopReason }) =>
                  stopReason ? (
                    <Badge tone="bad">Stop: {humanize(stopReason).toLowerCase()}</Badge>
                  ) : (
                    <Badge tone="ok">Start</Badge>
                  ),
              },
              { header: "Task", cell: ({ task }) => task },
              {
                header: "Agent",
                cell: ({ agent }) =>
                  agent && <AgentLink id={agent} name={plan.agentNames[agent]} />,
              },
            ]}
          />
          <p className="muted">
            Each step assumes that the tasks of earlier steps are healthy or have stopped. All waves
            are simulated together.
          </p>
        </Card>
      </div>
    </>
  );
}

export function PlanResult({
  status,
  revision,
}: {
  status: Schemas["SourceStatus"];
  revision: string;
}) {
  return (
    <Loaded query={usePlan({ source: status.name, revision }, { alone: false })}>
      {(plan) => (
        <>
          {plan.applied !== status.applied && (
            <Notice tone="warn" title="This plan is out of date">
              The source has applied another revision. Select Plan to compute it again.
            </Notice>
          )}
          {plan.environments.length > 0 && (
            <Notice tone="warn" title="This revision also changes other sources">
              {plan.environments.map(({ source }) => source).join(", ")}
            </Notice>
          )}
          <PlanSummary plan={plan} />
          <Effects plan={plan} />
          {plan.environments.map((other) => (
            <section key={other.source} className="stack" aria-label={other.source}>
              <PlanSummary plan={other} heading={<h2>{other.source}</h2>} />
              <Effects plan={other} />
            </section>
          ))}
        </>
      )}
    </Loaded>
  );
}
