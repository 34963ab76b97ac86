import { findSuspension, pinnedRevision } from "@/actions/overrides";
import type { Schemas } from "@/api/client";
import { Badge } from "@/components/Badge";
import { StateBadge } from "@/components/StateBadge";

export function SourceBadges({ status }: { status: Schemas["SourceStatus"] }) {
  return (
    <span className="row">
      {status.applied || status.errors.length > 0 ? (
        <StateBadge state={status.health} />
      ) : (
        <Badge>Not deployed</Badge>
      )}
      <StateBadge state={status.sync} />
      {pinnedRevision(status) && <Badge tone="warn">Pinned</Badge>}
      {(findSuspension(status) || status.suspendedWith) && <Badge tone="warn">Suspended</Badge>}
    </span>
  );
}
