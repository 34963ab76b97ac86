import type { Schemas } from "@/api/client";
import { Badge, type Tone } from "@/components/Badge";
import { Card } from "@/components/Card";
import { ObjectLink, objectId, RevisionLink } from "@/components/links";
import { type Column, Table } from "@/components/Table";
import { ClockTime } from "@/components/Time";
import { count, humanize } from "@/format";
import { LinkedMessage } from "@/pages/cluster/LinkedMessage";

export type Entry = Schemas["Timeline"]["entries"][number];

const NAMED = 4;

export function toneOf({ category, isProblem }: Entry): Tone {
  if (isProblem) return "bad";
  if (category === "commit") return "info";
  if (category === "alert") return "ok";
  return category === "manual" || category === "node" ? "warn" : "muted";
}

function Details({ entry: { category, object, message, commit, changes, by } }: { entry: Entry }) {
  const author = category === "commit" ? (commit?.author ?? by) : category === "manual" && by;
  // The message of a single change already names it.
  const listed = object && changes.length === 1 ? [] : changes;
  return (
    <>
      <p>
        {object && <ObjectLink object={object} tab="timeline" />} <LinkedMessage text={message} />
        {author && !message.includes(`${author} (`) && <span className="muted"> by {author}</span>}
      </p>
      {commit && (
        <p className={category === "commit" ? undefined : "muted"}>
          {category !== "commit" && "Release: "}
          <RevisionLink source={commit.source} revision={commit.revision} /> {commit.subject}
        </p>
      )}
      {listed.slice(0, NAMED).map(({ object, operation, fields }) => (
        <p key={objectId(object)} className="muted">
          {object.kind} <ObjectLink object={object} tab="timeline" /> {operation}{" "}
          {fields?.join(", ")}
        </p>
      ))}
      {changes.length > NAMED && <p className="muted">and {count(changes.length - NAMED)} more</p>}
    </>
  );
}

const COLUMNS: Column<Entry>[] = [
  { header: "Time", cell: ({ at }) => <ClockTime at={at} /> },
  {
    header: "Event",
    wide: true,
    cell: (entry) => <Badge tone={toneOf(entry)}>{humanize(entry.reason)}</Badge>,
  },
  { header: "Details", cell: (entry) => <Details entry={entry} /> },
];

export function Entries({ timeline: { entries, omitted } }: { timeline: Schemas["Timeline"] }) {
  return (
    <Card
      flush
      title="What happened"
      actions={
        omitted > 0 && <span className="muted">Narrow the range to see {count(omitted)} more</span>
      }
    >
      <Table
        label="Timeline"
        rows={[...entries].reverse()}
        columns={COLUMNS}
        rowKey={(_, index) => index}
        empty="Nothing in this period"
      />
    </Card>
  );
}
