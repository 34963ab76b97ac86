import type { Schemas } from "@/api/client";
import { useApi } from "@/api/useApi";
import { Badge } from "@/components/Badge";
import { Card } from "@/components/Card";
import { SearchFilter, Toolbar } from "@/components/filters";
import { Loaded } from "@/components/Loaded";
import { Page } from "@/components/Page";
import { type Column, Table } from "@/components/Table";
import { Tabs } from "@/components/Tabs";
import { Time } from "@/components/Time";
import { useList } from "@/components/useList";
import { DeniedRequests } from "./DeniedRequests";

const COLUMNS: Column<Schemas["AuditRow"]>[] = [
  { header: "Time", sort: "index", cell: ({ at }) => <Time at={at} /> },
  { header: "Actor", sort: "actor", cell: ({ actor }) => <strong>{actor}</strong> },
  { header: "Action", sort: "what", cell: ({ what }) => <span className="mono">{what}</span> },
  { header: "Target", cell: ({ about }) => about },
  {
    header: "Result",
    cell: ({ refused }) =>
      refused ? <Badge tone="bad">Rejected: {refused}</Badge> : <Badge tone="ok">Applied</Badge>,
  },
  { header: "Via", wide: true, cell: ({ via }) => <span className="muted">{via}</span> },
  {
    header: "From",
    wide: true,
    cell: ({ from }) => <span className="muted">{from ?? "local"}</span>,
  },
];

function Changes() {
  const list = useList("-index");
  const query = useApi("/v1/audit", list.query, { keepPrevious: true });
  return (
    <>
      <Toolbar>
        <SearchFilter label="Filter changes" placeholder="Actor, action or target" />
        {query.data?.gap && <span className="muted">Older entries have expired.</span>}
      </Toolbar>
      <Card flush>
        <Loaded query={query}>
          {({ items, total }) => (
            <Table
              label="Changes"
              rows={items}
              columns={COLUMNS}
              rowKey={({ index }) => index}
              list={list}
              total={total}
            />
          )}
        </Loaded>
      </Card>
    </>
  );
}

export function AuditPage() {
  return (
    <Page title="Audit log" subtitle="Who changed what, and which requests were denied.">
      <Tabs
        label="Audit log"
        tabs={[
          { id: "changes", label: "Changes", content: <Changes /> },
          { id: "denied", label: "Denied requests", content: <DeniedRequests /> },
        ]}
      />
    </Page>
  );
}
