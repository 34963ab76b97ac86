import { Link, useParams } from "wouter";
import { SourceActions } from "@/actions/SourceActions";
import { Diagnostics } from "@/changes/Diagnostics";
import { KeptTable } from "@/changes/KeptTable";
import { Card } from "@/components/Card";
import { Empty } from "@/components/Empty";
import { Facts } from "@/components/Facts";
import { Loaded } from "@/components/Loaded";
import { ObjectLink, SourceLink } from "@/components/links";
import { Message } from "@/components/Message";
import { Page } from "@/components/Page";
import { Tabs } from "@/components/Tabs";
import { Time } from "@/components/Time";
import { duration } from "@/format";
import { scoped, useIsClusterReader } from "@/shell/useNamespace";
import { Activity } from "./Activity";
import { Commits } from "./Commits";
import { Holds } from "./Holds";
import { Overrides } from "./Overrides";
import { Revision } from "./Revision";
import { SourceBadges } from "./SourceBadges";
import { SourceObjects } from "./SourceObjects";
import { previousOf, type Source, useSources } from "./useSources";

function Details({ source: { status, settings, objects, healthySince } }: { source: Source }) {
  const { name, applied, observed, waiting, nextPromotion } = status;
  const canReadGit = useIsClusterReader();
  return (
    <>
      <Diagnostics title="Errors in the newest revision" tone="bad" items={status.errors} />
      <Holds status={status} />
      <div className="grid">
        <Card
          title="Revision"
          actions={
            canReadGit && <Link href={scoped("/plan", { source: name })}>Plan a branch</Link>
          }
        >
          <Facts
            items={[
              [
                "Applied",
                applied ? (
                  <Revision
                    key="applied"
                    source={name}
                    revision={applied}
                    author={status.appliedBy}
                  />
                ) : (
                  "None"
                ),
              ],
              [
                "Newest",
                observed && observed !== applied && (
                  <Revision
                    key="newest"
                    source={name}
                    revision={observed}
                    author={status.observedBy}
                  />
                ),
              ],
              [
                "Waiting for unpin",
                waiting && waiting.revision !== observed && (
                  <Revision
                    key="waiting"
                    source={name}
                    revision={waiting.revision}
                    author={waiting.by}
                  />
                ),
              ],
              ["Became healthy", healthySince && <Time key="healthy" at={healthySince} />],
              ["Next promotion", nextPromotion && <Message key="next" text={nextPromotion} />],
            ]}
          />
        </Card>
        <Card title="Settings">
          <Facts
            items={[
              ["Repository", settings?.url],
              [
                "Tracks",
                settings?.after ? <SourceLink key="after" name={settings.after} /> : status.branch,
              ],
              ["Soak", settings?.soakMs && duration(settings.soakMs)],
              ["Path", settings?.path],
              ["Overlay", settings?.overlay],
              ["Approval", settings && (settings.needsApproval ? "Manual" : "Automatic")],
              [
                "Manifest",
                settings && <ObjectLink key="manifest" object={settings.object} tab="manifest" />,
              ],
            ]}
          />
        </Card>
      </div>
      <Overrides status={status} />
      <KeptTable rows={status.kept} more={status.waitingMore} />
      <Tabs
        label="Source"
        tabs={[
          {
            id: "objects",
            label: "Objects",
            count: objects,
            content: <SourceObjects source={name} />,
          },
          canReadGit && { id: "commits", label: "Commits", content: <Commits status={status} /> },
          canReadGit && { id: "activity", label: "Activity", content: <Activity source={name} /> },
        ]}
      />
    </>
  );
}

export function SourcePage() {
  const name = useParams()["*"] ?? "";
  const sources = useSources();
  const all = sources.data?.items ?? [];
  const source = all.find(({ status }) => status.name === name);
  return (
    <Page
      title={name}
      crumbs={[{ label: "Sources", href: scoped("/sources") }]}
      badges={source && <SourceBadges status={source.status} />}
      actions={source && <SourceActions source={source} previous={previousOf(source, all)} />}
    >
      <Loaded query={sources}>
        {() =>
          source ? (
            <Details key={name} source={source} />
          ) : (
            <Empty title="Source not found">
              It was removed, or it does not serve the selected namespace.
            </Empty>
          )
        }
      </Loaded>
    </Page>
  );
}
