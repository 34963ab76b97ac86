import type { Schemas } from "@/api/client";
import { useApi } from "@/api/useApi";
import { Card } from "@/components/Card";
import { Facts } from "@/components/Facts";
import { SourceLink } from "@/components/links";
import { Time } from "@/components/Time";
import { Revision } from "@/pages/gitops/Revision";
import { ReleaseCommits } from "./ReleaseCommits";

/** The commits behind what an object runs, and its latest change, which may be a manual one. */
export function Provenance({ view }: { view: Schemas["ObjectView"] }) {
  const { kind, namespace, name, source, revision, origin, isOrphan } = view.status;
  const record = useApi("/v1/object/record", { kind, namespace, name }).data;
  const release = record?.releases?.find(({ state }) => state === "current");
  const commits =
    source &&
    record &&
    (release?.revision ? (
      <ReleaseCommits source={source} release={release} />
    ) : (
      revision && <Revision source={source} revision={revision} />
    ));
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
          ["Commits", commits],
          ["Deployed", release?.at && <Time at={release.at} />],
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
