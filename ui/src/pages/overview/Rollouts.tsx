import { CircleCheck } from "lucide-react";
import { Link } from "wouter";
import type { Schemas } from "@/api/client";
import { Card } from "@/components/Card";
import { Empty } from "@/components/Empty";
import { ObjectLink, objectId } from "@/components/links";
import { Message } from "@/components/Message";
import { StateBadge } from "@/components/StateBadge";
import { count } from "@/format";
import { TaskCounts } from "@/pages/workloads/TaskCounts";
import { scoped } from "@/shell/useNamespace";

export function Rollouts({ overview }: { overview: Schemas["Overview"] }) {
  const shown = overview.rollouts.slice(0, 4);
  const more = overview.rolloutCount - shown.length;
  return (
    <Card
      flush
      title="Rollouts in progress"
      actions={more > 0 && <Link href={scoped("/workloads")}>{count(more)} more</Link>}
    >
      {shown.length === 0 && <Empty icon={CircleCheck} title="No rollout is in progress" />}
      <ul className="item-list">
        {shown.map((status) => (
          <li key={objectId(status)}>
            <div className="stack tight grow">
              <div className="row">
                <span className="grow">
                  <ObjectLink object={status} />
                </span>
                <TaskCounts status={status} />
                <StateBadge state={status.rollout?.state ?? status.health} />
              </div>
              <p className="muted clamp">
                <Message text={status.message} />
              </p>
            </div>
          </li>
        ))}
      </ul>
    </Card>
  );
}
