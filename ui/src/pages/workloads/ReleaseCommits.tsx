import { Link } from "wouter";
import type { Schemas } from "@/api/client";
import { RevisionLink } from "@/components/links";
import { Revision } from "@/pages/gitops/Revision";
import { scoped, useIsClusterReader } from "@/shell/useNamespace";

interface Props {
  source: string;
  release: Schemas["ReleaseView"];
}

/** The commits that made a release, and a link to its difference from the revision before. */
export function ReleaseCommits({ source, release: { commits, revision, previous } }: Props) {
  const readsRepository = useIsClusterReader();
  if (!revision) return <span className="muted">–</span>;
  return (
    <>
      {commits.length === 0 && (
        <div>
          Unknown, up to <RevisionLink source={source} revision={revision} />
        </div>
      )}
      {commits.map((commit) => (
        <div key={commit.revision}>
          <Revision source={source} revision={commit.revision} author={commit.author} />
        </div>
      ))}
      {previous && readsRepository && (
        <Link href={scoped("/history", { source, from: previous, to: revision })}>
          Compare with {previous.slice(0, 7)}
        </Link>
      )}
    </>
  );
}
