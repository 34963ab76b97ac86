import { Link } from "wouter";
import { ActionButton } from "@/actions/ActionButton";
import { undoRollout } from "@/actions/undo";
import type { Schemas } from "@/api/client";
import { type ResponseOf, useApi } from "@/api/useApi";
import { Author } from "@/changes/Author";
import { Badge, type Tone } from "@/components/Badge";
import { Card } from "@/components/Card";
import { Loaded } from "@/components/Loaded";
import { AgentLink, type ObjectKey, taskHref } from "@/components/links";
import { type Column, Table } from "@/components/Table";
import { ClockTime } from "@/components/Time";
import { count, humanize } from "@/format";
import { ReleaseCommits } from "./ReleaseCommits";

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

const STATES: Record<Schemas["ReleaseState"], [label: string, tone: Tone]> = {
  current: ["Current", "info"],
  superseded: ["Superseded", "muted"],
  incomplete: ["Incomplete", "warn"],
  rolledBack: ["Rolled back", "bad"],
};

/** A workload's retained releases and its last failures. */
export function WorkloadHistory({ object, status: { source } }: Props) {
  const columns: Column<Schemas["ReleaseView"]>[] = [
    { header: "Release", cell: (row) => row.number },
    {
      header: "State",
      cell({ state }) {
        const [label, tone] = STATES[state];
        return <Badge tone={tone}>{label}</Badge>;
      },
    },
    { header: "Time", cell: ({ at }) => at && <ClockTime at={at} /> },
    {
      header: "Commits",
      cell: (row) => source && <ReleaseCommits source={source} release={row} />,
    },
    { header: "By", wide: true, cell: ({ by }) => by && <Author by={by} /> },
    {
      header: "Actions",
      align: "end",
      cell: ({ number, state }) =>
        state !== "current" && <ActionButton small action={undoRollout(object, { to: number })} />,
    },
  ];
  return (
    <Loaded query={useApi("/v1/object/record", object)}>
      {({ releases = [], failures, totalRestarts }) => (
        <>
          <Card flush title="Releases">
            <Table
              label="Releases"
              rows={releases}
              columns={columns}
              rowKey={(row) => row.number}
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
