import { Link } from "wouter";
import type { Schemas } from "@/api/client";
import { useApi } from "@/api/useApi";
import { Badge } from "@/components/Badge";
import { Card } from "@/components/Card";
import { Loaded } from "@/components/Loaded";
import { ObjectLink } from "@/components/links";
import { Message } from "@/components/Message";
import { Notice } from "@/components/Notice";
import { Page } from "@/components/Page";
import { StateBadge } from "@/components/StateBadge";
import { type Column, Table } from "@/components/Table";
import { count } from "@/format";
import { scoped } from "@/shell/useNamespace";
import { useParam } from "@/shell/useParam";
import { FrameworkDetails } from "./FrameworkDetails";

type Framework = Schemas["FrameworkView"];

function idOf({ namespace, name }: Framework): string {
  return `${namespace}/${name}`;
}

function errorOf({ fault, seats }: Framework): string | undefined {
  const seat = seats.find((seat) => seat.fault);
  return fault ?? (seat && `In namespace ${seat.namespace}: ${seat.fault}`);
}

const COLUMNS: Column<Framework>[] = [
  {
    header: "Framework",
    cell: (framework) => (
      <Link href={scoped("/frameworks", { framework: idOf(framework) })}>{framework.name}</Link>
    ),
  },
  {
    header: "Health",
    cell: (framework) => (
      <StateBadge
        state={errorOf(framework) ? "Degraded" : framework.component ? "Healthy" : "Progressing"}
      />
    ),
  },
  {
    header: "Kinds",
    cell: ({ kinds }) => (
      <span className="row">
        {kinds.map((kind) => (
          <Link key={kind} href={scoped("/workloads", { kind })}>
            {kind}
          </Link>
        ))}
      </span>
    ),
  },
  {
    header: "Manifest",
    wide: true,
    cell: ({ builtIn, namespace, name }) =>
      builtIn ? (
        <Badge>Built-in</Badge>
      ) : (
        <ObjectLink object={{ kind: "Framework", namespace, name }} />
      ),
  },
  { header: "Version", wide: true, cell: ({ version }) => version ?? "–" },
  { header: "Seats", wide: true, align: "end", cell: ({ seats }) => count(seats.length) },
  {
    header: "Pending tasks",
    wide: true,
    align: "end",
    cell: ({ seats }) => count(seats.reduce((sum, seat) => sum + seat.demand, 0)),
  },
];

function Frameworks({ frameworks }: { frameworks: Framework[] }) {
  const [id] = useParam("framework");
  const failing = frameworks.filter(errorOf);
  const selected =
    frameworks.find((framework) => idOf(framework) === id) ??
    failing[0] ??
    frameworks.find(({ seats }) => seats.length > 0);
  return (
    <>
      {failing.map((framework) => (
        <Notice key={idOf(framework)} tone="bad" title={`${framework.name} is failing`}>
          <Message text={errorOf(framework) ?? ""} />
        </Notice>
      ))}
      <Card flush>
        <Table label="Frameworks" rows={frameworks} columns={COLUMNS} rowKey={idOf} />
      </Card>
      {selected && <FrameworkDetails key={idOf(selected)} framework={selected} />}
    </>
  );
}

export function FrameworksPage() {
  // An aborted turn writes no log entry, so it causes no change notification.
  const query = useApi("/v1/frameworks", {}, { pollMs: 5000 });
  return (
    <Page
      title="Frameworks"
      subtitle="The schedulers and the kinds that they define. Select one to see its seats and log."
    >
      <Loaded query={query}>{({ items }) => <Frameworks frameworks={items} />}</Loaded>
    </Page>
  );
}
