import type { Schemas } from "@/api/client";
import { useApi } from "@/api/useApi";
import { Author } from "@/changes/Author";
import { Empty } from "@/components/Empty";
import { Loaded } from "@/components/Loaded";
import { ObjectLink, objectId, RevisionLink } from "@/components/links";
import { Message } from "@/components/Message";
import { type Column, Table } from "@/components/Table";
import { Time } from "@/components/Time";
import { PAGE_SIZE } from "@/components/useList";
import { count } from "@/format";
import { useNamespace } from "@/shell/useNamespace";
import { useParam } from "@/shell/useParam";
import { CursorPager } from "./CursorPager";
import { OutcomeBadge } from "./OutcomeBadge";

const NAMED = 4;

function Details({ row }: { row: Schemas["Happening"] }) {
  const { message, changes, more, source, revision } = row;
  const unnamed = changes.length + more - NAMED;
  return (
    <div className="row">
      <span>
        <Message text={message} />
      </span>
      {changes.slice(0, NAMED).map(({ object, commit }) => (
        <span key={objectId(object)}>
          <ObjectLink object={object} />{" "}
          {commit && commit.revision !== revision && (
            <RevisionLink source={source} revision={commit.revision} />
          )}
        </span>
      ))}
      {unnamed > 0 && <span className="muted">and {count(unnamed)} more</span>}
    </div>
  );
}

const COLUMNS: Column<Schemas["Happening"]>[] = [
  { header: "Time", cell: (row) => <Time at={row.at} /> },
  { header: "Outcome", cell: (row) => <OutcomeBadge outcome={row.outcome} /> },
  {
    header: "Revision",
    wide: true,
    cell: (row) => <RevisionLink source={row.source} revision={row.revision} />,
  },
  { header: "Details", cell: (row) => <Details row={row} /> },
  {
    header: "By",
    wide: true,
    cell: (row) => (
      <span className="nowrap">
        <Author by={row.by} />
      </span>
    ),
  },
];

/** The rows of `kelson history`, newest first. */
export function Activity({ source }: { source: string }) {
  const before = Number(useParam("before")[0]) || undefined;
  const namespace = useNamespace();
  const page = useApi("/v1/history", { source, namespace, before, limit: PAGE_SIZE });
  // Large rows shorten a page, so its length does not tell whether it is the last.
  const oldest = page.data?.items.at(-1)?.number;
  const older = useApi(
    "/v1/history",
    { source, namespace, before: oldest, limit: 1 },
    { enabled: oldest !== undefined, live: false },
  );
  return (
    <>
      <Loaded query={page}>
        {({ items }) => (
          <Table
            label="History rows"
            rows={items}
            columns={COLUMNS}
            rowKey={(row) => row.number}
            empty={<Empty title="No activity">Syncs, holds and overrides appear here.</Empty>}
          />
        )}
      </Loaded>
      <CursorPager name="before" next={older.data?.items.length ? String(oldest) : undefined} />
    </>
  );
}
