import type { ReactNode } from "react";
import { api, unwrap } from "@/api/client";
import type { QueryOf } from "@/api/useApi";
import { AgentLink, TaskLink } from "@/components/links";
import { StateBadge } from "@/components/StateBadge";
import { Table } from "@/components/Table";
import { count } from "@/format";

const SHOWN = 10;

/** Loads and lists the active tasks that an action affects. */
export async function affectedTasks(filter: QueryOf<"/v1/tasks">): Promise<ReactNode> {
  const query = { ...filter, limit: SHOWN };
  const page = await unwrap(api.GET("/v1/tasks", { params: { query } }));
  const total = page.total ?? page.items.length;
  if (total === 0) return <p className="muted">It has no active tasks.</p>;
  return (
    <div className="stack tight">
      <h3>{count(total, "affected task")}</h3>
      <Table
        label="Affected tasks"
        rows={page.items}
        rowKey={(task) => task.id}
        columns={[
          { header: "Task", cell: (task) => <TaskLink id={task.id} name={task.name} /> },
          filter?.agent
            ? { header: "Namespace", cell: (task) => task.workload.namespace }
            : {
                header: "Agent",
                cell: (task) => <AgentLink id={task.agent} name={task.agentName} />,
              },
          { header: "State", cell: (task) => <StateBadge state={task.state} /> },
        ]}
      />
      {total > SHOWN && <p className="muted">And {count(total - SHOWN)} more.</p>}
    </div>
  );
}
