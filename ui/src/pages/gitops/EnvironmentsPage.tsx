import { ArrowRight } from "lucide-react";
import { Empty } from "@/components/Empty";
import { Loaded } from "@/components/Loaded";
import { Page } from "@/components/Page";
import { ScrollArea } from "@/components/ScrollArea";
import { Clusters } from "./Clusters";
import { Instances } from "./Instances";
import { Stage } from "./Stage";
import { previousOf, type Source, useSources } from "./useSources";
import "./gitops.css";

/** Groups environments into pipelines. A column holds those with the same distance from the first. */
function pipelines(all: Source[]): Source[][][] {
  const remaining = new Set(all);
  // Any environment left after the real first stages is part of a cycle, and must be visible too.
  const starts = [...all.filter((source) => !previousOf(source, all)), ...all];
  return starts.flatMap((start) => {
    const columns: Source[][] = [];
    let column = remaining.has(start) ? [start] : [];
    while (column.length > 0) {
      columns.push(column);
      for (const source of column) remaining.delete(source);
      const names = column.map(({ status }) => status.name);
      column = [...remaining].filter(({ settings }) => names.includes(settings?.after ?? ""));
    }
    return columns.length > 0 ? [columns] : [];
  });
}

function Pipelines({ environments }: { environments: Source[] }) {
  if (environments.length === 0) {
    return (
      <Empty title="No environments">
        An <code>Environment</code> deploys an overlay. Give a second one{" "}
        <code>after: staging</code> and a <code>soak</code> to promote each healthy revision to it.
      </Empty>
    );
  }
  return pipelines(environments).map((columns) => {
    const first = columns[0]?.[0]?.status.name;
    return (
      <ScrollArea key={first} className="pipeline" label={`Pipeline from ${first}`}>
        {columns.map((column, depth) => (
          <div key={column[0]?.status.name} className="pipeline-column stack">
            {column.map((source) => (
              <div key={source.status.name} className="stage">
                {depth > 0 && <ArrowRight size={18} />}
                <Stage source={source} previous={previousOf(source, environments)} />
              </div>
            ))}
          </div>
        ))}
      </ScrollArea>
    );
  });
}

function Environments({ sources }: { sources: Source[] }) {
  const all = sources.filter(({ status }) => status.name.startsWith("Environment/"));
  const fleets = all.filter(({ status }) => status.isFleet);
  const names = new Set(fleets.map(({ status }) => status.name));
  // An instance whose fleet the user cannot see is a stage of its own.
  const stages = all.filter(({ status }) => !names.has(status.instance?.fleet ?? ""));
  return (
    <>
      <Pipelines environments={stages} />
      {fleets.map((fleet) => (
        <Instances key={fleet.status.name} fleet={fleet} all={all} />
      ))}
    </>
  );
}

export function EnvironmentsPage() {
  return (
    <Page
      title="Environments"
      subtitle="A revision is promoted once it has stayed healthy in the previous stage"
    >
      <Clusters />
      <Loaded query={useSources()}>{({ items }) => <Environments sources={items} />}</Loaded>
    </Page>
  );
}
