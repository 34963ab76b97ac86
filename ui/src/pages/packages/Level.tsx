import { Badge, type Tone } from "@/components/Badge";
import { Card } from "@/components/Card";
import { Table } from "@/components/Table";
import type { Package } from "./usePackages";

type Episode = Package["episodes"][number];

const TONES: Record<string, Tone> = { production: "ok", beta: "info", alpha: "warn" };

/** The level that a package's tests have earned. */
export function Level({ item }: { item: Package }) {
  return item.level ? <Badge tone={TONES[item.level]}>{item.level}</Badge> : <Badge>unrated</Badge>;
}

function pause({ longestPauseMs }: Episode): string {
  return typeof longestPauseMs === "number" ? `${(longestPauseMs / 1000).toFixed(1)} s` : "–";
}

/** What a writing client saw in the package's drill. */
export function DrillResults({ item }: { item: Package }) {
  if (item.episodes.length === 0) return null;
  return (
    <Card title="Drill" flush>
      <Table
        label="Episodes"
        rows={item.episodes}
        rowKey={({ name }) => name}
        empty={null}
        columns={[
          { header: "Episode", cell: (row: Episode) => row.name },
          { header: "Write pause", cell: pause },
          { header: "Lost writes", cell: (row: Episode) => row.lostWrites },
        ]}
      />
    </Card>
  );
}
