import { Labels } from "@/components/Labels";
import { Loaded } from "@/components/Loaded";
import { type ObjectKey, TaskLink } from "@/components/links";
import { StateBadge } from "@/components/StateBadge";
import { type Column, Table } from "@/components/Table";
import { useSchedulerQuery } from "./useSchedulerQuery";

interface Member {
  name: string;
  state: string;
  role: string | null;
  inSync: boolean | null;
  tasks: Record<string, string>;
  endpoints: Record<string, string>;
}

const COLUMNS: Column<Member>[] = [
  { header: "Replica", cell: (row) => <strong>{row.name}</strong> },
  { header: "State", cell: (row) => <StateBadge state={row.state} /> },
  {
    header: "Role",
    cell: (row) => `${row.role ?? "–"}${row.inSync === false ? " (not in sync)" : ""}`,
  },
  {
    header: "Tasks",
    cell: (row) => (
      <div className="row">
        {Object.entries(row.tasks).map(([name, id]) => (
          <TaskLink key={id} id={id} name={name} />
        ))}
      </div>
    ),
  },
  { header: "Endpoints", wide: true, cell: (row) => <Labels labels={row.endpoints} /> },
];

export function StatefulMembers({ object }: { object: ObjectKey }) {
  const query = useSchedulerQuery<{ items: Member[] }>("stateful", "members", object);
  return (
    <Loaded query={query}>
      {({ items }) => (
        <Table label="Replicas" rows={items} columns={COLUMNS} rowKey={(row) => row.name} />
      )}
    </Loaded>
  );
}
