import { Link } from "wouter";
import type { Schemas } from "@/api/client";
import { useApi } from "@/api/useApi";
import { Author } from "@/changes/Author";
import { objectId } from "@/components/links";
import { Notice } from "@/components/Notice";
import { Time } from "@/components/Time";
import { scoped } from "@/shell/useNamespace";

type Status = Schemas["ObjectStatus"];

interface Props {
  status: Status;
  /** A rollback has its own notice, and is not drift. */
  isRolledBack: boolean;
}

/** How an override keeps commits from an object, if it does. */
function describe(order: Schemas["Order"], status: Status): string | undefined {
  if ("pin" in order) return `Its source is pinned to ${order.pin.slice(0, 7)}`;
  if (!("suspend" in order)) return undefined;
  if (!order.suspend) return "Its source is suspended";
  return objectId(order.suspend) === objectId(status) ? "Sync is suspended" : undefined;
}

/** Says that an object differs from git, or that new commits will not reach it. */
export function SyncNotices({ status, isRolledBack }: Props) {
  const { namespace, source } = status;
  const sources = useApi("/v1/sources", { namespace }).data?.items;
  const overrides = sources?.find((it) => it.status.name === source)?.status.overrides ?? [];
  const sourceHref = scoped(source ? `/sources/${source}` : "/sources");
  return (
    <>
      {overrides.map(({ order, by, at, reason }) => {
        const title = describe(order, status);
        return (
          title && (
            <Notice key={title} tone="warn" title={title}>
              <p>
                New commits of <Link href={sourceHref}>{source}</Link> are not applied. Set by{" "}
                <Author by={by} /> <Time at={at} />
                {reason ? `: ${reason}` : "."}
              </p>
            </Notice>
          )
        );
      })}
      {status.sync === "OutOfSync" && !isRolledBack && (
        <Notice tone="warn" title="This object differs from git">
          Check the <Link href={scoped("/drift", { namespace })}>drift report</Link> for manual
          changes, and its <Link href={sourceHref}>source</Link> for commits that are not applied.
        </Notice>
      )}
    </>
  );
}
