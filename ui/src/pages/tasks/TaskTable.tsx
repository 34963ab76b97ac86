import type { ReactNode } from "react";
import type { Schemas } from "@/api/client";
import { Badge } from "@/components/Badge";
import { ListLink } from "@/components/ListLink";
import { AgentLink, ObjectLink, TaskLink, taskHref } from "@/components/links";
import { type Column, Table } from "@/components/Table";
import { Time } from "@/components/Time";
import type { List } from "@/components/useList";
import { outcome, requests } from "./describe";
import { TaskState } from "./TaskState";

const COLUMNS: Column<Schemas["TaskRow"]>[] = [
  { header: "Task", sort: "name", cell: (row) => <TaskLink id={row.id} name={row.name} /> },
  {
    header: "Workload",
    sort: "namespace",
    wide: true,
    cell: (row) => <ObjectLink object={row.workload} />,
  },
  { header: "Run", align: "end", cell: (row) => row.run ?? "–" },
  { header: "State", sort: "state", cell: (row) => <TaskState task={row} /> },
  {
    header: "Status",
    wide: true,
    cell: (row) => <span className="muted clamp">{outcome(row) || row.message || "–"}</span>,
  },
  {
    header: "Agent",
    sort: "agent",
    wide: true,
    cell: (row) => <AgentLink id={row.agent} name={row.agentName} />,
  },
  {
    header: "Requests",
    wide: true,
    cell: (row) => <span className="nowrap">{requests(row)}</span>,
  },
  { header: "Generation", wide: true, align: "end", cell: (row) => row.generation },
  {
    header: "Restarts",
    sort: "totalRestarts",
    align: "end",
    cell: (row) => (row.totalRestarts ? <Badge tone="warn">{row.totalRestarts}</Badge> : 0),
  },
  { header: "Started", sort: "started", wide: true, cell: (row) => <Time at={row.startedAt} /> },
  {
    header: "",
    align: "end",
    wide: true,
    cell: (row) => (
      <ListLink href={taskHref(row.id, "logs")} aria-label={`Logs of ${row.id}`}>
        Logs
      </ListLink>
    ),
  },
];

interface Props {
  rows: Schemas["TaskRow"][];
  /** The headers of columns to leave out. */
  omit: string[];
  list?: List;
  total?: number;
  empty?: ReactNode;
}

export function TaskTable({ omit, ...rest }: Props) {
  const isEmpty: Record<string, boolean> = {
    Status: !rest.rows.some((row) => outcome(row) || row.message),
    Run: !rest.rows.some((row) => row.run),
  };
  const columns = COLUMNS.filter(({ header }) => !omit.includes(header) && !isEmpty[header]);
  return <Table label="Tasks" columns={columns} rowKey={(row) => row.id} {...rest} />;
}
