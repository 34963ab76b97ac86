import { Link } from "wouter";
import type { Schemas } from "@/api/client";
import { useApi } from "@/api/useApi";
import { Card } from "@/components/Card";
import { Empty } from "@/components/Empty";
import { CheckFilter, SearchFilter, SelectFilter, Toolbar } from "@/components/filters";
import { Loaded } from "@/components/Loaded";
import { ObjectLink, objectId, RevisionLink } from "@/components/links";
import { Message } from "@/components/Message";
import { Page } from "@/components/Page";
import { StateBadge } from "@/components/StateBadge";
import { type Column, Table } from "@/components/Table";
import { useList } from "@/components/useList";
import { count, humanize } from "@/format";
import { scoped, useSubtree } from "@/shell/useNamespace";
import { useParam } from "@/shell/useParam";
import { HEALTHS } from "./health";
import { NoWorkloads } from "./NoWorkloads";
import { TaskCounts } from "./TaskCounts";

const SYNCS = ["Synced", "OutOfSync", "Unknown"].map((value) => ({
  value,
  label: humanize(value),
}));

export const COLUMNS: Column<Schemas["ObjectStatus"]>[] = [
  { header: "Name", sort: "name", cell: (row) => <ObjectLink object={row} /> },
  { header: "Kind", sort: "kind", wide: true, cell: (row) => row.kind },
  { header: "Health", sort: "health", cell: (row) => <StateBadge state={row.health} /> },
  { header: "Sync", sort: "sync", wide: true, cell: (row) => <StateBadge state={row.sync} /> },
  { header: "Tasks", sort: "tasks", cell: (row) => <TaskCounts status={row} /> },
  { header: "Restarts", wide: true, align: "end", cell: (row) => row.totalRestarts ?? 0 },
  {
    header: "Status",
    wide: true,
    cell: (row) => (
      <span className="muted clamp">
        <Message text={row.message} />
      </span>
    ),
  },
  {
    header: "Revision",
    wide: true,
    cell: (row) => (
      <RevisionLink revision={row.release?.commit ?? row.revision} source={row.source} />
    ),
  },
];

export function WorkloadsPage() {
  const list = useList("health");
  const workloads = useParam("all")[0] !== "true";
  const filters = {
    kind: useParam("kind")[0],
    health: useParam("health")[0],
    sync: useParam("sync")[0],
    source: useParam("source")[0],
    selector: useParam("selector")[0],
  };
  const query = useApi(
    "/v1/status",
    { ...useSubtree(), workloads, ...filters, ...list.query },
    { keepPrevious: true },
  );
  const kinds = useApi("/v1/kinds", {}, { live: false }).data?.items.map(({ kind }) => kind.kind);
  const sources = query.data?.sources?.map(({ name }) => name) ?? [];
  const empty =
    list.query.q || Object.values(filters).some(Boolean) ? (
      <Empty title="No workloads match">
        <Link href={scoped("/workloads")}>Clear the filters</Link>
      </Empty>
    ) : (
      <NoWorkloads />
    );
  return (
    <Page
      title="Workloads"
      badges={query.data && <span className="muted">{count(query.data.total ?? 0)}</span>}
    >
      <Toolbar>
        <SearchFilter label="Filter workloads" />
        <SearchFilter
          label="Label selector"
          name="selector"
          placeholder="Labels, such as tier=web"
        />
        <SelectFilter label="Kind" name="kind" options={[...new Set(kinds)].sort()} />
        <SelectFilter label="Health" name="health" options={HEALTHS} />
        <SelectFilter label="Sync" name="sync" options={SYNCS} />
        {(sources.length > 1 || filters.source) && (
          <SelectFilter label="Source" name="source" options={sources} />
        )}
        <CheckFilter label="All objects" name="all" />
      </Toolbar>
      <Card flush>
        <Loaded query={query}>
          {({ objects, total }) => (
            <Table
              label="Workloads"
              rows={objects}
              columns={COLUMNS}
              rowKey={objectId}
              list={list}
              total={total}
              empty={empty}
            />
          )}
        </Loaded>
      </Card>
    </Page>
  );
}
