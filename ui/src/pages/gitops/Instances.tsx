import { Link } from "wouter";
import { Card } from "@/components/Card";
import { RevisionLink } from "@/components/links";
import { Message } from "@/components/Message";
import { type Column, Table } from "@/components/Table";
import { count } from "@/format";
import { scoped } from "@/shell/useNamespace";
import { SourceBadges } from "./SourceBadges";
import type { Source } from "./useSources";

function shortName({ status }: Source): string {
  return status.name.replace("Environment/", "");
}

function hasFailed({ status }: Source): boolean {
  return status.health === "Degraded" || status.errors.length > 0 || status.holds.length > 0;
}

/** The instances of a fleet, with the failed ones first, and what each waits for. */
export function Instances({ fleet, all }: { fleet: Source; all: Source[] }) {
  const own = all.filter(({ status }) => status.instance?.fleet === fleet.status.name);
  const failed = own.filter(hasFailed);
  const waiting = new Map(fleet.status.kept.map(({ object, message }) => [object.name, message]));
  const columns: Column<Source>[] = [
    {
      header: "Instance",
      cell: (it) => <Link href={scoped(`/sources/${it.status.name}`)}>{shortName(it)}</Link>,
    },
    { header: "Status", cell: ({ status }) => <SourceBadges status={status} /> },
    {
      header: "Applied",
      cell: ({ status: { name, applied } }) =>
        applied && <RevisionLink source={name} revision={applied} />,
    },
    {
      header: "Details",
      cell({ status, settings }) {
        const problem = status.errors[0] ?? status.holds[0];
        const text = problem?.message ?? waiting.get(settings?.object.name ?? "");
        return text && <Message text={text} />;
      },
    },
  ];
  return (
    <Card
      title={`Instances of ${shortName(fleet)}`}
      actions={`${count(own.length)} in all, ${count(failed.length)} failed or held`}
      flush
    >
      <Table
        label={`Instances of ${shortName(fleet)}`}
        rows={[...failed, ...own.filter((it) => !hasFailed(it))]}
        columns={columns}
        rowKey={({ status }) => status.name}
        empty="No instances"
      />
    </Card>
  );
}
