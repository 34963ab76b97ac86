import { keepPreviousData, useQuery } from "@tanstack/react-query";
import { GitCommitHorizontal } from "lucide-react";
import { Link } from "wouter";
import { api, isTransient, type Schemas, unwrap } from "@/api/client";
import { useCommit } from "@/api/useCommit";
import { Card } from "@/components/Card";
import { Empty } from "@/components/Empty";
import { Loaded } from "@/components/Loaded";
import { RevisionLink } from "@/components/links";
import { Time } from "@/components/Time";
import { OutcomeBadge } from "@/pages/gitops/OutcomeBadge";
import { scoped, useIsClusterReader } from "@/shell/useNamespace";

type Source = Schemas["SourceStatus"];

interface Entry {
  sources: [string, ...string[]];
  revision: string;
  outcome: Schemas["Happening"]["outcome"];
  author?: string | null;
  at?: string;
}

const SHOWN = 4;
const OUTCOMES = ["applied", "held", "refused"];

/**
 * The newest commits of `sources`, with one entry for the sources that share an outcome. A revision
 * that changed objects is represented by the commits that did so.
 */
async function fromHistory(sources: Source[], signal: AbortSignal): Promise<Entry[]> {
  const { items } = await unwrap(
    api.GET("/v1/history", { params: { query: { limit: 200 } }, signal }),
  );
  const names = new Set(sources.map(({ name }) => name));
  const seen = new Set<string>();
  const entries = new Map<string, Entry>();
  for (const { source, revision: tip, outcome, at, changes } of items) {
    if (!tip || !OUTCOMES.includes(outcome) || !names.has(source)) continue;
    const commits = changes.flatMap(({ commit }) => (commit ? [commit.revision] : []));
    const revisions = commits.length > 0 ? commits : [tip];
    for (const revision of revisions) {
      if (seen.has(source + revision)) continue;
      seen.add(source + revision);
      const entry = entries.get(revision + outcome);
      if (entry) entry.sources.push(source);
      else entries.set(revision + outcome, { sources: [source], revision, outcome, at });
    }
    seen.add(source + tip);
  }
  return [...entries.values()].slice(0, SHOWN);
}

function applied({ name, applied: revision, appliedBy: author }: Source): Entry[] {
  return revision ? [{ sources: [name], revision, outcome: "applied", author }] : [];
}

function CommitItem({ sources, revision, outcome, author, at }: Entry) {
  const [source] = sources;
  const names = sources.map((name) => name.replace(/^(Source|Environment)[/]/, "")).join(", ");
  const commit = useCommit(source, revision);
  return (
    <li>
      <div className="grow">
        <div className="clamp">{commit?.subject ?? source}</div>
        <div className="row muted">
          <RevisionLink revision={revision} source={source} />
          <span>{commit ? `${commit.author} · ${names}` : author}</span>
          {at && <Time at={at} />}
        </div>
      </div>
      <OutcomeBadge outcome={outcome} />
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
                <CommitItem key={entry.sources[0] + entry.revision} {...entry} />
              ))}
            </ul>
          )
        }
      </Loaded>
    </Card>
  );
}
