import { useState } from "react";
import { deferred } from "@/components/deferred";
import { Toolbar } from "@/components/filters";
import { Page } from "@/components/Page";
import { Tabs } from "@/components/Tabs";
import { scoped, useIsClusterReader } from "@/shell/useNamespace";
import { useParam } from "@/shell/useParam";
import { Activity } from "./Activity";
import { Commits } from "./Commits";
import { RevisionForm } from "./RevisionForm";
import { SourcePicker } from "./SourcePicker";

const RevisionDiff = deferred(async () => (await import("./RevisionDiff")).RevisionDiff);

const INPUTS = [
  { name: "from", label: "From", placeholder: "Previous revision" },
  { name: "to", label: "To", placeholder: "Branch or commit", required: true },
];

export function HistoryPage() {
  const [source] = useParam("source");
  const [from] = useParam("from");
  const [to] = useParam("to");
  const [attempt, setAttempt] = useState(0);
  // Commits and their differences can reveal other namespaces.
  if (!useIsClusterReader()) {
    return (
      <Page title="History" subtitle="What happened to each revision in this namespace">
        <SourcePicker isNamespaced>
          {(status, picker) => (
            <>
              <Toolbar>{picker}</Toolbar>
              <Activity source={status.name} />
            </>
          )}
        </SourcePicker>
      </Page>
    );
  }
  return (
    <Page
      title={to ? "Compare revisions" : "History"}
      subtitle={
        to
          ? "Manifests as this source renders them, with its overlay applied"
          : "What happened to each revision"
      }
      crumbs={to ? [{ label: "History", href: scoped("/history", { source }) }] : undefined}
    >
      <SourcePicker>
        {(status, picker) => (
          <>
            <RevisionForm
              source={status.name}
              picker={picker}
              inputs={INPUTS}
              submit="Compare"
              onSubmit={() => setAttempt(attempt + 1)}
            />
            {to ? (
              <RevisionDiff key={attempt} source={status.name} from={from} to={to} />
            ) : (
              <Tabs
                label="History"
                tabs={[
                  { id: "commits", label: "Commits", content: <Commits status={status} /> },
                  { id: "activity", label: "Activity", content: <Activity source={status.name} /> },
                ]}
              />
            )}
          </>
        )}
      </SourcePicker>
    </Page>
  );
}
