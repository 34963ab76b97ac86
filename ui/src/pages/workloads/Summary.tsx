import { Link } from "wouter";
import type { Schemas } from "@/api/client";
import { useApi } from "@/api/useApi";
import { Card } from "@/components/Card";
import { deferred } from "@/components/deferred";
import { ErrorState } from "@/components/ErrorState";
import { Facts } from "@/components/Facts";
import { Labels } from "@/components/Labels";
import { Loaded } from "@/components/Loaded";
import { type ObjectKey, objectHref } from "@/components/links";
import { Message } from "@/components/Message";
import { Notice } from "@/components/Notice";
import { StateBadge } from "@/components/StateBadge";
import { count } from "@/format";
import { TaskTable } from "@/pages/tasks/TaskTable";
import { Provenance } from "./Provenance";
import { RolloutSteps } from "./RolloutSteps";
import { RouteBackends } from "./RouteBackends";
import { asRoute, backendNames, RouteRules } from "./RouteRules";
import { SyncNotices } from "./SyncNotices";
import { TaskCounts } from "./TaskCounts";
import { Why } from "./Why";

const DependencyGraph = deferred(async () => (await import("./DependencyGraph")).DependencyGraph);

interface Props {
  object: ObjectKey;
  view: Schemas["ObjectView"];
  hasTasks: boolean;
}

function CurrentTasks({ object, status }: { object: ObjectKey; status: Schemas["ObjectStatus"] }) {
  // Past failures of a workload that has recovered would read as current ones.
  const all =
    status.tasks.running < Math.max(status.tasks.desired, 1) || status.health === "Degraded";
  const query = useApi(
    "/v1/tasks",
    { ...object, all, sort: all ? "-id" : "state", limit: 10 },
    { keepPrevious: true },
  );
  const more = (query.data?.total ?? 0) - (query.data?.items.length ?? 0);
  return (
    <Card
      flush
      title="Tasks"
      actions={
        <Link href={objectHref(object, "tasks")}>
          {more > 0 ? `${count(more)} more` : "Details"}
        </Link>
      }
    >
      <Loaded query={query}>
        {({ items }) => <TaskTable rows={items} omit={["Workload", "Requests", "Status"]} />}
      </Loaded>
    </Card>
  );
}

export function Summary({ object, view, hasTasks }: Props) {
  const { status, quarantine } = view;
  const { autoscale } = status;
  const { run } = view.spec as { run?: Record<string, unknown> };
  // A failed run is reported as a paused rollout, which nobody can resume.
  const isJob = object.kind === "Job" || object.kind === "CronJob";
  const route = asRoute(view);
  const graph = useApi("/v1/object/dependencies", object);
  return (
    <div className="split">
      <div className="stack">
        {quarantine?.generation === status.generation && (
          <Notice tone="bad" title={`Generation ${quarantine.generation} was rolled back`}>
            <Message text={quarantine.reason} />
          </Notice>
        )}
        {status.rollback && (
          <Notice
            tone="warn"
            title={`Rolled back to release ${status.rollback.restores} ${status.rollback.by.via === "kernel" ? "automatically" : `by ${status.rollback.by.actor}`}`}
          >
            <p>{status.rollback.reason}</p>
            <p>It lasts until git has a new release. Other changes apply to this one.</p>
          </Notice>
        )}
        <SyncNotices status={status} isRolledBack={Boolean(quarantine ?? status.rollback)} />
        <Why object={object} />
        {object.kind === "Service" && <RolloutSteps view={view} />}
        {route && <RouteRules route={route} />}
        {route && <RouteBackends namespace={object.namespace} names={backendNames(route)} />}
        {graph.error && !graph.data && <ErrorState error={graph.error} />}
        {graph.data && graph.data.edges.length > 0 && (
          <DependencyGraph graph={graph.data} current={object} />
        )}
        {hasTasks && <CurrentTasks object={object} status={status} />}
      </div>
      <div className="stack">
        <Card title="Details">
          <Facts
            items={[
              ["Tasks", hasTasks && <TaskCounts status={status} />],
              ["Autoscaling", autoscale && `${autoscale.min} to ${autoscale.max} tasks`],
              [
                "Restarts",
                hasTasks && (
                  <Link href={objectHref(object, "history")}>
                    {count(status.totalRestarts ?? 0)}
                  </Link>
                ),
              ],
              ["Rollout", !isJob && status.rollout && <StateBadge state={status.rollout.state} />],
              ["Image", typeof run?.image === "string" && <code>{run.image}</code>],
              ["Command", typeof run?.command === "string" && <code>{run.command}</code>],
              ["Hosts", route?.hosts?.join(", ")],
              ["Ingress nodes", route && (route.ingressPool ?? "All")],
              ["Release", hasTasks && status.release?.number],
              ["Generation", status.generation],
              [
                "Last healthy",
                view.goodGeneration > 0 &&
                  view.goodGeneration !== status.generation &&
                  `Generation ${view.goodGeneration}`,
              ],
              ["Drift policy", view.metadata.lifecycle.drift],
              ["Labels", status.labels && <Labels labels={status.labels} />],
            ]}
          />
        </Card>
        <Provenance view={view} />
      </div>
    </div>
  );
}
