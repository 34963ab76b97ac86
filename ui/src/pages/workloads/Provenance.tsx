import type { Schemas } from "@/api/client";
import { useCommit } from "@/api/useCommit";
import { Card } from "@/components/Card";
import { Facts } from "@/components/Facts";
import { RevisionLink, SourceLink } from "@/components/links";
import { Time } from "@/components/Time";

/** The commit that an object comes from, and its latest change, which may be a manual one. */
export function Provenance({ view }: { view: Schemas["ObjectView"] }) {
  const { source, revision, origin, isOrphan } = view.status;
  const commit = useCommit(source, revision);
  const owner = source && (isOrphan ? `${source} (removed)` : <SourceLink name={source} />);
  return (
    <Card title="Origin">
      <Facts
        items={[
          ["Source", owner ?? "Not managed through git"],
          [
            "File",
            origin && (
              <span className="mono">
                {origin.file}:{origin.line}
              </span>
            ),
          ],
          [
            "Commit",
            revision && (
              <>
                <RevisionLink revision={revision} source={source} />
                <div>{commit?.subject}</div>
              </>
            ),
          ],
          [
            "Author",
            commit && (
              <>
                {commit.author}, <Time at={commit.at} />
              </>
            ),
          ],
          [
            "Last change",
            <>
              <Time at={view.changedAt} /> by {view.changedBy.actor}{" "}
              <span className="muted">via {view.changedBy.via}</span>
            </>,
          ],
        ]}
      />
    </Card>
  );
}
