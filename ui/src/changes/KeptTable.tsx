import type { Schemas } from "@/api/client";
import { Card } from "@/components/Card";
import { ObjectLink } from "@/components/links";
import { Message } from "@/components/Message";
import { Table } from "@/components/Table";
import { count, humanize } from "@/format";

/** Objects that differ from git and are not changed, with the reason for each. */
export function KeptTable({ rows, more }: { rows: Schemas["Kept"][]; more?: number }) {
  if (rows.length === 0) return null;
  return (
    <Card title="Waiting or left unchanged" flush>
      <Table
        label="Unchanged objects"
        rows={rows}
        rowKey={(_, index) => index}
        columns={[
          { header: "Object", cell: (row) => <ObjectLink object={row.object} /> },
          { header: "Reason", wide: true, cell: (row) => humanize(row.reason) },
          { header: "Details", cell: (row) => <Message text={row.message} /> },
        ]}
      />
      {more ? <p className="muted">And {count(more)} more.</p> : null}
    </Card>
  );
}
