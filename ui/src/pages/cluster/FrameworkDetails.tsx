import type { Schemas } from "@/api/client";
import { useApi } from "@/api/useApi";
import type { Tone } from "@/components/Badge";
import { Badge } from "@/components/Badge";
import { Card } from "@/components/Card";
import { Empty } from "@/components/Empty";
import { Loaded } from "@/components/Loaded";
import { Message } from "@/components/Message";
import { StateBadge } from "@/components/StateBadge";
import { type Column, Table } from "@/components/Table";
import { Time } from "@/components/Time";
import { count, duration } from "@/format";
import { quantities } from "./quantities";

const LEVELS: Record<Schemas["LogLevel"], Tone> = {
  debug: "muted",
  info: "info",
  warn: "warn",
  error: "bad",
};

const SEATS: Column<Schemas["SeatView"]>[] = [
  { header: "Namespace", cell: ({ namespace }) => namespace },
  { header: "State", cell: ({ state }) => <StateBadge state={state} /> },
  { header: "Turns", align: "end", wide: true, cell: ({ turnNo }) => count(turnNo) },
  { header: "Pending tasks", align: "end", wide: true, cell: ({ demand }) => count(demand) },
  { header: "Requested", wide: true, cell: ({ used }) => quantities(used) },
  {
    header: "Last error",
    cell: ({ fault, refusals, failures, retryInMs }) => (
      <>
        <Message text={fault ?? ([...new Set(refusals)].join("; ") || "–")} />
        {retryInMs !== null && (
          <div className="muted">
            {count(failures, "failure")}, next attempt in {duration(retryInMs)}
          </div>
        )}
      </>
    ),
  },
];

const LINES: Column<Schemas["LogLineView"]>[] = [
  { header: "Time", cell: ({ at }) => <Time at={at} /> },
  { header: "Level", cell: ({ level }) => <Badge tone={LEVELS[level]}>{level}</Badge> },
  { header: "Namespace", wide: true, cell: ({ namespace }) => namespace },
  {
    header: "Turn",
    wide: true,
    cell: ({ turnNo, isVoid }) => (isVoid ? `${turnNo} (aborted)` : turnNo),
  },
  { header: "Message", cell: ({ text }) => <span className="mono">{text}</span> },
];

export function FrameworkDetails({ framework }: { framework: Schemas["FrameworkView"] }) {
  const { name } = framework;
  const log = useApi(
    "/v1/frameworks/logs",
    { name },
    { pollMs: 5000, enabled: framework.seats.length > 0 },
  );
  const seats = framework.seats.toSorted((a, b) => Number(!a.fault) - Number(!b.fault));
  return (
    <>
      <Card title={`Seats of ${name}`} flush>
        <Table
          label="Seats"
          rows={seats}
          columns={SEATS}
          rowKey={({ namespace }) => namespace}
          empty={
            <Empty title="No seats">
              A scheduler instance runs in each namespace that uses one of its kinds.
            </Empty>
          }
        />
      </Card>
      {seats.length > 0 && (
        <Card title={`Scheduler log of ${name}`} flush>
          <Loaded query={log}>
            {({ items }) => (
              <Table
                label="Scheduler log"
                rows={items.toReversed()}
                columns={LINES}
                rowKey={(_, index) => index}
                empty="Nothing logged on this leader"
              />
            )}
          </Loaded>
        </Card>
      )}
    </>
  );
}
