import { useState } from "react";
import { Link } from "wouter";
import type { Schemas } from "@/api/client";
import { useApi } from "@/api/useApi";
import { Badge } from "@/components/Badge";
import { Empty } from "@/components/Empty";
import { Loaded } from "@/components/Loaded";
import { RevisionLink } from "@/components/links";
import { Page } from "@/components/Page";
import { Table } from "@/components/Table";
import { scoped } from "@/shell/useNamespace";
import { useParam } from "@/shell/useParam";
import { PlanResult } from "./PlanResult";
import { RevisionForm } from "./RevisionForm";
import { SourcePicker } from "./SourcePicker";

const INPUTS = [
  { name: "revision", label: "Revision", placeholder: "Branch or commit", required: true },
];

function Branches({ status: { name: source, applied } }: { status: Schemas["SourceStatus"] }) {
  return (
    <Loaded query={useApi("/v1/git/branches", { source }, { live: false })}>
      {({ items }) => (
        <Table
          label="Branches"
          rows={items}
          rowKey={({ name }) => name}
          empty={<Empty title="No branches">Push a branch to plan it.</Empty>}
          columns={[
            {
              header: "Branch",
              cell: ({ name }) => (
                <Link href={scoped("/plan", { source, revision: name })}>{name}</Link>
              ),
            },
            {
              header: "Tip",
              cell: ({ revision }) => (
                <div className="row">
                  <RevisionLink source={source} revision={revision} />
                  {revision === applied && <Badge tone="info">Current</Badge>}
                </div>
              ),
            },
          ]}
        />
      )}
    </Loaded>
  );
}

export function PlanPage() {
  const [revision] = useParam("revision");
  const [attempt, setAttempt] = useState(0);
  return (
    <Page
      title="Plan"
      subtitle="A dry run of a branch: the real schedulers place its tasks on a copy of the cluster"
    >
      <SourcePicker>
        {(status, picker) => (
          <>
            <RevisionForm
              source={status.name}
              picker={picker}
              inputs={INPUTS}
              submit="Plan"
              onSubmit={() => setAttempt(attempt + 1)}
            />
            {revision ? (
              <PlanResult key={attempt} status={status} revision={revision} />
            ) : (
              <Branches status={status} />
            )}
          </>
        )}
      </SourcePicker>
    </Page>
  );
}
