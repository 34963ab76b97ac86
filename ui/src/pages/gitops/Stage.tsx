import { useEffect, useState } from "react";
import { Link } from "wouter";
import { findPin, waitingRevision } from "@/actions/overrides";
import { SourceActions } from "@/actions/SourceActions";
import { Diagnostics } from "@/changes/Diagnostics";
import { Card } from "@/components/Card";
import { Facts } from "@/components/Facts";
import { Message } from "@/components/Message";
import { count, duration } from "@/format";
import { scoped } from "@/shell/useNamespace";
import { Holds } from "./Holds";
import { Revision } from "./Revision";
import { SourceBadges } from "./SourceBadges";
import type { Source } from "./useSources";

function Soak({ due, total }: { due: string; total: number }) {
  const [now, setNow] = useState(Date.now);
  useEffect(() => {
    const timer = setInterval(() => setNow(Date.now()), 1000);
    return () => clearInterval(timer);
  }, []);
  const elapsed = Math.min(Math.max(total - (Date.parse(due) - now), 0), total);
  return (
    <div className="row">
      <progress className="grow" aria-label="Soak" value={elapsed} max={total} />
      <span className="muted">
        {elapsed < total ? `Soaking, ${duration(total - elapsed)} left` : "Soaked"}
      </span>
    </div>
  );
}

/** One environment of a pipeline. */
export function Stage({ source, previous }: { source: Source; previous?: Source }) {
  const { status, settings, objects, promotion } = source;
  const { name, applied, nextPromotion, cluster } = status;
  const isElsewhere = cluster?.role === "elsewhere";
  const waiting = waitingRevision(status);
  const isPending = previous && nextPromotion;
  // A pinned environment runs an older revision, which is not next.
  const candidate =
    promotion?.revision ?? (previous && !findPin(previous.status) && previous.status.applied);
  const gates = [
    settings?.soakMs && `${duration(settings.soakMs)} soak`,
    settings?.needsApproval && "manual approval",
  ];
  const holds = status.holds.filter(({ reason }) => !(isPending && reason === "Promotion"));
  return (
    <Card title={<Link href={scoped(`/sources/${name}`)}>{name.replace("Environment/", "")}</Link>}>
      <div className="stack">
        <Facts
          items={[
            ["Status", <SourceBadges key="status" status={status} />],
            [
              "Applied",
              applied ? <Revision key="applied" source={name} revision={applied} /> : "None",
            ],
            ["Waiting", waiting && <Revision key="waiting" source={name} revision={waiting} />],
            ["Cluster", cluster?.name],
            ["Author", status.appliedBy],
            ["Tracks", settings?.after?.replace("Environment/", "") ?? status.branch],
            ["Gates", settings && (gates.filter(Boolean).join(", ") || "None")],
            ["Objects", count(objects)],
          ]}
        />
        {cluster?.message && holds.length === 0 && (
          <p className="muted">
            <Message text={cluster.message} />
          </p>
        )}
        {isPending && (
          <div className="stage-next stack tight">
            <div className="row">
              <h3 className="grow">Next</h3>
              {applied && candidate && (
                <Link href={scoped("/history", { source: name, from: applied, to: candidate })}>
                  Compare
                </Link>
              )}
            </div>
            {candidate && <Revision source={previous.status.name} revision={candidate} />}
            {promotion && settings?.soakMs ? (
              <Soak due={promotion.due} total={settings.soakMs} />
            ) : (
              <p className="muted">
                <Message text={nextPromotion} />
              </p>
            )}
          </div>
        )}
        <Diagnostics title="Errors" tone="bad" items={status.errors} />
        <Holds status={{ ...status, holds }} />
        {!isElsewhere && (
          <div className="row">
            <SourceActions source={source} previous={previous} small />
          </div>
        )}
      </div>
    </Card>
  );
}
