import type { Schemas } from "@/api/client";
import { useApi } from "@/api/useApi";
import { Badge } from "@/components/Badge";
import { Card } from "@/components/Card";
import { SearchFilter, Toolbar } from "@/components/filters";
import { Loaded } from "@/components/Loaded";
import { Notice } from "@/components/Notice";
import { type Column, Table } from "@/components/Table";
import { Time } from "@/components/Time";
import { useParam } from "@/shell/useParam";

const COLUMNS: Column<Schemas["RefusedRow"]>[] = [
  { header: "Time", cell: ({ at }) => <Time at={at} /> },
  { header: "Actor", cell: ({ actor }) => actor ?? <span className="muted">Unauthenticated</span> },
  { header: "Request", cell: ({ what }) => <span className="mono">{what}</span> },
  {
    header: "Error",
    cell: ({ code, message }) => (
      <>
        <Badge tone="bad">{code}</Badge> {message}
      </>
    ),
  },
  { header: "From", wide: true, cell: ({ from }) => from ?? "–" },
  { header: "Member", wide: true, cell: ({ member }) => member },
];

export function DeniedRequests() {
  const query = useApi("/v1/audit/refused", undefined, { live: false, pollMs: 5000 });
  const terms = useParam("q")[0].toLowerCase().split(" ");
  const matches = (row: object) =>
    terms.every((term) => Object.values(row).join(" ").toLowerCase().includes(term));
  return (
    <>
      <Toolbar>
        <SearchFilter label="Filter denied requests" />
      </Toolbar>
      <Loaded query={query}>
        {({ items, silent }) => (
          <>
            {silent.length > 0 && (
              <Notice tone="warn" title="This list is incomplete">
                No response from {silent.join(", ")}.
              </Notice>
            )}
            <Card flush>
              <Table
                label="Denied requests"
                rows={items.filter(matches).reverse()}
                columns={COLUMNS}
                rowKey={(_, index) => index}
              />
            </Card>
          </>
        )}
      </Loaded>
    </>
  );
}
