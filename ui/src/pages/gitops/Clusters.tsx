import type { Schemas } from "@/api/client";
import { useApi } from "@/api/useApi";
import { Card } from "@/components/Card";
import { Notice } from "@/components/Notice";
import { StateBadge } from "@/components/StateBadge";
import { type Column, Table } from "@/components/Table";

type Cluster = Schemas["ClusterView"];

const POLL_MS = 5000;

function title({ name, isSelf }: Cluster): string {
  return isSelf ? `${name ?? "Unnamed"} (this cluster)` : (name ?? "");
}

function column(cluster: Cluster): Column<string> {
  const byName = new Map(cluster.environments.map((it) => [it.name, it]));
  return {
    header: title(cluster),
    cell(name) {
      if (cluster.error) return <StateBadge state="Unknown" />;
      const deployed = byName.get(name);
      return (
        deployed && (
          <span className="row">
            <code>{deployed.revision?.slice(0, 7)}</code>
            <StateBadge state={deployed.health} />
            {deployed.role === "leaving" && <span className="muted">names another cluster</span>}
          </span>
        )
      );
    },
  };
}

/** The revision and health of each environment in each cluster. It needs a cluster-wide role. */
export function Clusters() {
  const clusters = useApi("/v1/clusters", undefined, { live: false, pollMs: POLL_MS }).data?.items;
  if (!clusters || clusters.length < 2) return null;
  const names = new Set(clusters.flatMap(({ environments }) => environments.map((it) => it.name)));
  const first: Column<string> = {
    header: "Environment",
    cell: (name) => name.replace("Environment/", ""),
  };
  return (
    <>
      {clusters
        .filter(({ error }) => error)
        .map(({ name, error }) => (
          <Notice key={name} tone="warn" title={`The cluster ${name} cannot be read`}>
            {error}
          </Notice>
        ))}
      <Card title="Clusters" flush>
        <Table
          label="Environments by cluster"
          rows={[...names].sort()}
          columns={[first, ...clusters.map(column)]}
          rowKey={(name) => name}
        />
      </Card>
    </>
  );
}
