import type { Schemas } from "@/api/client";
import { Author } from "@/changes/Author";
import { Card } from "@/components/Card";
import { ObjectLink, RevisionLink } from "@/components/links";
import { Table } from "@/components/Table";
import { Time } from "@/components/Time";

function Order({ order, source }: { order: Schemas["Order"]; source: string }) {
  if ("pin" in order)
    return (
      <>
        Pinned to <RevisionLink source={source} revision={order.pin} />
      </>
    );
  if ("promote" in order)
    return (
      <>
        Promoted to <RevisionLink source={source} revision={order.promote} />
      </>
    );
  if ("approve" in order) return "Plan approved";
  return <>Suspended {order.suspend && <ObjectLink object={order.suspend} />}</>;
}

export function Overrides({ status }: { status: Schemas["SourceStatus"] }) {
  if (!status.overrides?.length) return null;
  return (
    <Card title="Overrides" flush>
      <Table
        label="Active overrides"
        rows={status.overrides}
        rowKey={({ order }) => JSON.stringify(order)}
        columns={[
          { header: "Override", cell: ({ order }) => <Order order={order} source={status.name} /> },
          { header: "Reason", cell: ({ reason }) => reason },
          { header: "By", cell: ({ by }) => <Author by={by} /> },
          { header: "Set", wide: true, cell: ({ at }) => <Time at={at} /> },
          { header: "Duration", wide: true, cell: ({ lasts }) => lasts ?? "No expiry" },
        ]}
      />
    </Card>
  );
}
