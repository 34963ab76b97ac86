import { FileText } from "lucide-react";
import { useState } from "react";
import { Link } from "wouter";
import type { Schemas } from "@/api/client";
import { useApi } from "@/api/useApi";
import { Badge } from "@/components/Badge";
import { Card } from "@/components/Card";
import { taskHref } from "@/components/links";
import { Message } from "@/components/Message";
import { Notice } from "@/components/Notice";
import { ToneIcon } from "@/components/ToneIcon";
import { count, humanize } from "@/format";
import { NoWorkloads } from "@/pages/workloads/NoWorkloads";
import { scoped, useNamespace } from "@/shell/useNamespace";
import { findings } from "./findings";

const COLLAPSED = 6;

export function Problems({ overview }: { overview: Schemas["Overview"] }) {
  const [isExpanded, setExpanded] = useState(false);
  const recent = { namespace: useNamespace(), since: "2m", points: 12, ingress: true };
  const requests = useApi("/v1/metrics/history", recent, { pollMs: 15_000, live: false });
  const all = findings(overview, requests.data?.workloads ?? []);
  const omitted = overview.problemCount - overview.problems.length;
  if (all.length === 0) {
    if (!Object.values(overview.workloads).some(Boolean))
      return (
        <Card>
          <NoWorkloads />
        </Card>
      );
    return (
      <Notice tone="ok" title="Nothing needs attention">
        No workload is failing, and no source is blocked. The{" "}
        <Link href={scoped("/timeline")}>timeline</Link> has earlier failures.
      </Notice>
    );
  }
  const shown = isExpanded ? all : all.slice(0, COLLAPSED);
  return (
    <Card
      flush
      title={
        <span className="row">
          Needs attention <Badge tone={all[0]?.tone}>{count(all.length + omitted)}</Badge>
        </span>
      }
      actions={
        <>
          {omitted > 0 && <Link href={scoped("/workloads")}>All workloads</Link>}
          {all.length > COLLAPSED && (
            <button type="button" className="button small" onClick={() => setExpanded(!isExpanded)}>
              {isExpanded ? "Show fewer" : "Show more"}
            </button>
          )}
        </>
      }
    >
      <ul className="item-list">
        {shown.map(({ key, tone, kind, subject, reason, message, task }) => (
          <li key={key}>
            <ToneIcon tone={tone} />
            <div className="stack tight grow">
              <div className="row">
                <strong>{subject}</strong>
                <span className="muted">{kind}</span>
                <Badge tone={tone}>{humanize(reason)}</Badge>
              </div>
              <p className="clamp">
                <Message text={message} />
              </p>
            </div>
            {task && (
              <Link
                className="button small"
                href={taskHref(task.id, "logs")}
                aria-label={`Logs of ${task.name}`}
              >
                <FileText size={13} />
                Logs
              </Link>
            )}
          </li>
        ))}
      </ul>
    </Card>
  );
}
