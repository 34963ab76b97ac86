import { Link } from "wouter";
import type { Schemas } from "@/api/client";
import { useApi } from "@/api/useApi";
import { Card } from "@/components/Card";
import { Empty } from "@/components/Empty";
import { SearchFilter, Toolbar } from "@/components/filters";
import { Loaded } from "@/components/Loaded";
import { Page } from "@/components/Page";
import { type Column, Table } from "@/components/Table";
import { count } from "@/format";
import { scoped, useNamespace } from "@/shell/useNamespace";
import { useParam } from "@/shell/useParam";
import { quantities, resourceLabel } from "./quantities";
import { ResourceMeter } from "./ResourceMeter";

type Namespace = Schemas["NamespaceView"];

/** CPU and memory, and every other resource that has a quota. */
function columns(namespaces: Namespace[]): Column<Namespace>[] {
  const resources = new Set([
    "cpus",
    "memory",
    ...namespaces.flatMap(({ limit }) => Object.keys(limit)),
  ]);
  return [
    {
      header: "Namespace",
      cell: ({ name }) => (
        <Link
          href={scoped("/workloads", { namespace: name })}
          style={{ marginLeft: `${name.split("/").length - 1}rem` }}
        >
          {name}
        </Link>
      ),
    },
    ...[...resources].map(
      (resource): Column<Namespace> => ({
        header: resourceLabel(resource),
        cell: ({ used, limit }) => <ResourceMeter resource={resource} used={used} limit={limit} />,
      }),
    ),
    { header: "Guarantee", wide: true, cell: ({ guarantee }) => quantities(guarantee) },
    { header: "Weight", wide: true, align: "end", cell: ({ weight }) => count(weight) },
    { header: "Max priority", wide: true, align: "end", cell: ({ maxPriority }) => maxPriority },
    { header: "Preempts", wide: true, cell: ({ preempts }) => (preempts ? "Yes" : "No") },
  ];
}

export function NamespacesPage() {
  const query = useApi("/v1/namespaces", { namespace: useNamespace() });
  const text = useParam("q")[0].trim().toLowerCase();
  const empty = text ? (
    "No namespaces match"
  ) : (
    <Empty title="No namespaces">
      Set <code>metadata.namespace</code> in a manifest to create one.
    </Empty>
  );
  return (
    <Page
      title="Namespaces"
      subtitle="Requested resources against quotas, including child namespaces."
    >
      <Toolbar>
        <SearchFilter label="Filter namespaces" />
      </Toolbar>
      <Card flush>
        <Loaded query={query}>
          {({ items }) => (
            <Table
              label="Namespaces"
              rows={items.filter(({ name }) => name.includes(text))}
              columns={columns(items)}
              rowKey={({ name }) => name}
              empty={empty}
            />
          )}
        </Loaded>
      </Card>
    </Page>
  );
}
