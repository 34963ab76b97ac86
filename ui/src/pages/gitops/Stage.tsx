import { useEffect, useState } from "react";
import { Link } from "wouter";
import { promotedRevision } from "@/actions/overrides";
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

function Soak({ since, total }: { since: string; total: number }) {
  const [now, setNow] = useState(Date.now);
  useEffect(() => {
    const timer = setInterval(() => setNow(Date.now()), 1000);
    return () => clearInterval(timer);
  }, []);
  const elapsed = Math.min(Math.max(now - Date.parse(since), 0), total);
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
  const { status, settings, objects } = source;
  const { name, applied, observed, nextPromotion } = status;
  const candidate = previous?.status.applied;
  const isPending = candidate && candidate !== promotedRevision(status);
  const soakingSince = !previous?.status.isOffTrial && previous?.healthySince;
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
            [
              "Waiting",
              observed && observed !== applied && (
                <Revision key="waiting" source={name} revision={observed} />
              ),
            ],
            ["Author", status.appliedBy],
            ["Tracks", settings?.after?.replace("Environment/", "") ?? status.branch],
            ["Gates", settings && (gates.filter(Boolean).join(", ") || "None")],
            ["Objects", count(objects)],
          ]}
        />
        {isPending && (
          <div className="stage-next stack tight">
            <div className="row">
              <h3 className="grow">Next</h3>
              {applied && (
                <Link href={scoped("/history", { source: name, from: applied, to: candidate })}>
                  Compare
                </Link>
              )}
            </div>
            <Revision source={previous.status.name} revision={candidate} />
            {soakingSince && settings?.soakMs ? (
              <Soak since={soakingSince} total={settings.soakMs} />
            ) : (
              nextPromotion && (
                <p className="muted">
                  <Message text={nextPromotion} />
                </p>
              )
            )}
          </div>
        )}
        <Diagnostics title="Errors" tone="bad" items={status.errors} />
        <Holds status={{ ...status, holds }} />
        <div className="row">
          <SourceActions source={source} previous={previous} small />
        </div>
      </div>
    </Card>
  );
}
