import { Link } from "wouter";
import type { Schemas } from "@/api/client";
import type { Tone } from "@/components/Badge";
import { toneOf } from "@/components/StateBadge";
import { count } from "@/format";
import { HEALTHS } from "@/pages/workloads/health";
import { scoped } from "@/shell/useNamespace";

interface Part {
  label: string;
  value: number;
  tone: Tone;
}

function part(label: string, value: number, tone = toneOf(label)): Part {
  return { label: label.toLowerCase(), value, tone };
}

function Total({ title, path, parts }: { title: string; path: string; parts: Part[] }) {
  const present = parts.filter(({ value }) => value > 0);
  return (
    <Link className="card total" href={scoped(path)}>
      <span className="muted">{title}</span>
      <strong>{count(present.reduce((sum, { value }) => sum + value, 0))}</strong>
      <span className="total-bar">
        {present.map(({ label, value, tone }) => (
          <span key={label} className={`tone-${tone}`} style={{ flexGrow: value }} />
        ))}
      </span>
      <span className="total-legend">
        {present.map(({ label, value, tone }) => (
          <span key={label} className={`tone-${tone}`}>
            {count(value)} {label}
          </span>
        ))}
      </span>
    </Link>
  );
}

export function Totals({ overview }: { overview: Schemas["Overview"] }) {
  const { workloads, tasks, cluster } = overview;
  const sources = overview.status.sources ?? [];
  const synced = sources.filter(({ sync }) => sync === "Synced").length;
  return (
    <div className="totals">
      <Total
        title="Workloads"
        path="/workloads"
        parts={HEALTHS.map((health) => part(health, workloads[health] ?? 0))}
      />
      <Total
        title="Running tasks"
        path="/tasks"
        parts={[
          part("healthy", tasks.healthy),
          part("not healthy", tasks.running - tasks.healthy, "warn"),
        ]}
      />
      {cluster && (
        <Total
          title="Agents"
          path="/agents"
          parts={[
            part("ready", cluster.ready),
            part("cordoned", cluster.cordoned),
            part("draining", cluster.draining),
            part("unreachable", cluster.unreachable),
          ]}
        />
      )}
      <Total
        title="Sources"
        path="/sources"
        parts={[part("synced", synced), part("not synced", sources.length - synced, "warn")]}
      />
      <Total title="Drift" path="/drift" parts={[part("open", overview.openDrift)]} />
    </div>
  );
}
