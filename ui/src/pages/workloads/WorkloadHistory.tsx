import { Link } from "wouter";
import { ActionButton } from "@/actions/ActionButton";
import { undoRollout } from "@/actions/undo";
import type { Schemas } from "@/api/client";
import { type ResponseOf, useApi } from "@/api/useApi";
import { Author } from "@/changes/Author";
import { Badge } from "@/components/Badge";
import { Card } from "@/components/Card";
import { Loaded } from "@/components/Loaded";
import { AgentLink, type ObjectKey, RevisionLink, taskHref } from "@/components/links";
import { type Column, Table } from "@/components/Table";
import { ClockTime } from "@/components/Time";
import { count, humanize } from "@/format";

type WorkloadRecord = ResponseOf<"/v1/object/record">;

const FAILURES: Column<WorkloadRecord["failures"][number]>[] = [
  { header: "Time", cell: ({ at }) => <ClockTime at={at} /> },
  { header: "Cause", cell: ({ cause }) => <Badge tone="bad">{humanize(cause)}</Badge> },
  {
    header: "Details",
    cell: ({ name, message }) => (
      <p>
        {name}: {message}
      </p>
    ),
  },
  { header: "Generation", wide: true, align: "end", cell: (row) => row.generation },
  { header: "Node", wide: true, cell: (row) => <AgentLink id={row.agent} name={row.agentName} /> },
  {
    header: "Output",
    cell: (row) =>
      row.isRetained ? (
        <Link href={taskHref(row.task, "logs")}>Logs</Link>
      ) : (
        <span className="muted">Replaced by newer tasks</span>
      ),
  },
];

interface Props {
  object: ObjectKey;
  status: Schemas["ObjectStatus"];
}

/** A workload's retained versions and its last failures. */
export function WorkloadHistory({ object, status }: Props) {
  const columns: Column<WorkloadRecord["revisions"][number]>[] = [
    { header: "Generation", cell: (row) => row.generation },
    { header: "Time", cell: ({ info }) => info && <ClockTime at={info.at} /> },
    {
      header: "Cause",
      cell: ({ info }) =>
        info && humanize(info.cause) + (info.restores ? ` to generation ${info.restores}` : ""),
    },
    {
      header: "Commit",
      cell: ({ info }) => <RevisionLink source={status.source} revision={info?.revision} />,
    },
    { header: "By", wide: true, cell: ({ info }) => info && <Author by={info.by} /> },
    {
      header: "Actions",
      align: "end",
      cell: ({ generation }) =>
        generation === status.generation ? (
          <Badge tone="info">Current</Badge>
        ) : (
          <ActionButton small action={undoRollout(object, { to: generation })} />
        ),
    },
  ];
  return (
    <Loaded query={useApi("/v1/object/record", object)}>
      {({ revisions, failures, totalRestarts }) => (
        <>
          <Card flush title="Versions">
            <Table
              label="Versions"
              rows={revisions}
              columns={columns}
              rowKey={(row) => row.generation}
            />
          </Card>
          <Card flush title="Last failures" actions={`${count(totalRestarts, "restart")} in total`}>
            <Table
              label="Failures"
              rows={failures}
              columns={FAILURES}
              rowKey={(_, index) => index}
              empty="No task has failed"
            />
          </Card>
        </>
      )}
    </Loaded>
  );
}
