import { Loaded } from "@/components/Loaded";
import { RevisionLink, SourceLink } from "@/components/links";
import { Message } from "@/components/Message";
import { Page } from "@/components/Page";
import { type Column, Table } from "@/components/Table";
import { count } from "@/format";
import { NoSources } from "./NoSources";
import { SourceBadges } from "./SourceBadges";
import { type Source, useSources } from "./useSources";
import "./gitops.css";

function explain({ status: { errors, held, kept, nextPromotion } }: Source): string {
  const [error] = errors;
  if (error) return `${count(errors.length, "error")}: ${error.file} ${error.message}`;
  const [left] = kept;
  return held?.message ?? nextPromotion ?? (left ? `${left.object.name}: ${left.message}` : "");
}

const COLUMNS: Column<Source>[] = [
  {
    header: "Source",
    cell: ({ status, settings }) => (
      <>
        <SourceLink name={status.name} />
        <div className="wide">
          <span className="muted clamp">
            {settings?.url ?? (settings?.overlay && `Overlay ${settings.overlay}`)}
          </span>
        </div>
      </>
    ),
  },
  { header: "Status", cell: ({ status }) => <SourceBadges status={status} /> },
  {
    header: "Tracks",
    wide: true,
    cell: ({ status, settings }) => settings?.after?.split("/").at(-1) ?? status.branch,
  },
  {
    header: "Applied",
    wide: true,
    cell: ({ status }) => <RevisionLink source={status.name} revision={status.applied} />,
  },
  { header: "Objects", align: "end", wide: true, cell: ({ objects }) => count(objects) },
  {
    header: "Details",
    wide: true,
    cell: (source) => (
      <span className="clamp source-details">
        <Message text={explain(source)} />
      </span>
    ),
  },
];

export function SourcesPage() {
  return (
    <Page title="Sources" subtitle="The repositories and environments that the cluster syncs from">
      <Loaded query={useSources()}>
        {({ items }) => (
          <Table
            label="Sources"
            rows={items}
            columns={COLUMNS}
            rowKey={({ status }) => status.name}
            empty={<NoSources />}
          />
        )}
      </Loaded>
    </Page>
  );
}
