import { Link } from "wouter";
import { ActionButton } from "@/actions/ActionButton";
import { rollBack } from "@/actions/revision";
import type { Schemas } from "@/api/client";
import { useApi } from "@/api/useApi";
import { Badge } from "@/components/Badge";
import { Empty } from "@/components/Empty";
import { Loaded } from "@/components/Loaded";
import { RevisionLink } from "@/components/links";
import { type Column, Table } from "@/components/Table";
import { Time } from "@/components/Time";
import { PAGE_SIZE } from "@/components/useList";
import { scoped } from "@/shell/useNamespace";
import { useParam } from "@/shell/useParam";
import { CursorPager } from "./CursorPager";
import { OutcomeBadge } from "./OutcomeBadge";

// Health is left to the timeline: that of a whole source would blame unrelated commits.
const RESULTS = ["applied", "refused", "held"];

/** The commits of a source, each with its last result in the cluster. */
export function Commits({ status }: { status: Schemas["SourceStatus"] }) {
  const { name: source, applied, observed, waiting } = status;
  const revision = useParam("start")[0] || (waiting?.revision ?? observed ?? applied ?? "");
  const log = useApi(
    "/v1/git/commits",
    { source, revision, limit: PAGE_SIZE },
    { live: false, keepPrevious: true },
  );
  const history = useApi("/v1/history", { source, limit: 500 }).data?.items ?? [];
  const outcomes = (commit: Schemas["Commit"]) =>
    history
      .filter((row) => row.revision === commit.revision && RESULTS.includes(row.outcome))
      .map((row) => row.outcome);
  // These were applied as part of a later revision.
  const deployed = new Set(history.flatMap((row) => row.changes.map((it) => it.commit?.revision)));
  const columns: Column<Schemas["Commit"]>[] = [
    {
      header: "Commit",
      cell: (commit) => (
        <>
          <RevisionLink source={source} revision={commit.revision} /> {commit.subject}
        </>
      ),
    },
    {
      header: "Result",
      cell(commit) {
        const [outcome = deployed.has(commit.revision) ? "applied" : undefined] = outcomes(commit);
        return outcome ? <OutcomeBadge outcome={outcome} /> : <span className="muted">–</span>;
      },
    },
    { header: "Author", wide: true, cell: (commit) => commit.author },
    { header: "Committed", wide: true, cell: (commit) => <Time at={commit.at} /> },
    {
      header: "Actions",
      align: "end",
      cell: (commit) =>
        commit.revision === applied ? (
          <Badge tone="info">Current</Badge>
        ) : (
          <div className="row">
            {outcomes(commit).includes("applied") && (
              <ActionButton action={rollBack(status, commit.revision)} small />
            )}
            {applied && (
              <span className="wide">
                <Link
                  className="button small"
                  href={scoped("/history", { source, from: applied, to: commit.revision })}
                >
                  Compare with current
                </Link>
              </span>
            )}
          </div>
        ),
    },
  ];
  return (
    <>
      <Loaded query={log}>
        {({ items }) => (
          <Table
            label="Commit log"
            rows={items}
            columns={columns}
            rowKey={(commit) => commit.revision}
            empty={<Empty title="No commits">The source has not seen a revision yet.</Empty>}
          />
        )}
      </Loaded>
      <CursorPager name="start" next={log.data?.items.at(-1)?.parent} />
    </>
  );
}
