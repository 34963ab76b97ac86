import { keepPreviousData, useQuery } from "@tanstack/react-query";
import { GitCommitHorizontal } from "lucide-react";
import { Link } from "wouter";
import { api, isTransient, type Schemas, unwrap } from "@/api/client";
import { useCommit } from "@/api/useCommit";
import { Badge, type Tone } from "@/components/Badge";
import { Card } from "@/components/Card";
import { Empty } from "@/components/Empty";
import { Loaded } from "@/components/Loaded";
import { RevisionLink } from "@/components/links";
import { Time } from "@/components/Time";
import { humanize } from "@/format";
import { scoped, useIsClusterReader } from "@/shell/useNamespace";

type Source = Schemas["SourceStatus"];

interface Entry {
  source: string;
  revision: string;
  outcome: string;
  author?: string | null;
  at?: string;
}

const SHOWN = 4;
const OUTCOMES: Record<string, Tone> = { applied: "ok", held: "warn", refused: "bad" };

/** The newest revisions of `sources`, each with its latest outcome. */
async function fromHistory(sources: Source[], signal: AbortSignal): Promise<Entry[]> {
  const { items } = await unwrap(
    api.GET("/v1/history", { params: { query: { limit: 200 } }, signal }),
  );
  const names = new Set(sources.map(({ name }) => name));
  const entries = new Map<string, Entry>();
  for (const { source, revision, outcome, at } of items) {
    if (revision && outcome in OUTCOMES && names.has(source) && !entries.has(source + revision)) {
      entries.set(source + revision, { source, revision, outcome, at });
    }
  }
  return [...entries.values()].slice(0, SHOWN);
}

function applied({ name, applied: revision, appliedBy: author }: Source): Entry[] {
  return revision ? [{ source: name, revision, outcome: "applied", author }] : [];
}

function CommitItem({ source, revision, outcome, author, at }: Entry) {
  const commit = useCommit(source, revision);
  return (
    <li>
      <div className="grow">
        <div className="clamp">{commit?.subject ?? source}</div>
        <div className="row muted">
          <RevisionLink revision={revision} source={source} />
          <span>{commit ? `${commit.author} · ${source.replace(/^Source[/]/, "")}` : author}</span>
          {at && <Time at={at} />}
        </div>
      </div>
      <Badge tone={OUTCOMES[outcome]}>{humanize(outcome)}</Badge>
    </li>
  );
}

export function RecentCommits({ sources }: { sources: Source[] }) {
  const readsHistory = useIsClusterReader();
  // The history is large, so it is read again only when a source moves.
  const positions = sources.map((it) => [it.name, it.observed, it.applied, it.sync]);
  const query = useQuery({
    queryKey: ["recent commits", readsHistory, positions],
    queryFn: ({ signal }) =>
      readsHistory ? fromHistory(sources, signal) : sources.flatMap(applied).slice(0, SHOWN),
    refetchInterval: ({ state }) => isTransient(state.error) && 3000,
    placeholderData: keepPreviousData,
  });
  return (
    <Card
      flush
      title="Recent commits"
      actions={readsHistory && <Link href={scoped("/history")}>All commits</Link>}
    >
      <Loaded query={query}>
        {(entries) =>
          entries.length === 0 ? (
            <Empty icon={GitCommitHorizontal} title="No recent commits" />
          ) : (
            <ul className="item-list">
              {entries.map((entry) => (
                <CommitItem key={entry.source + entry.revision} {...entry} />
              ))}
            </ul>
          )
        }
      </Loaded>
    </Card>
  );
}
