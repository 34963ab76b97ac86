import { Check, ChevronsRight, PinOff, Undo2 } from "lucide-react";
import { api, type Schemas, unwrap } from "@/api/client";
import { HoldNotice } from "@/changes/HoldNotice";
import { objectId } from "@/components/links";
import { Notice } from "@/components/Notice";
import { useIsClusterReader } from "@/shell/useNamespace";
import type { Action, Proposal } from "./action";
import { EXPIRY, REASON } from "./fields";
import { nameOf } from "./objects";
import { findSuspension, lifting, pinnedRevision } from "./overrides";
import { PlanWarnings } from "./PlanWarnings";
import { trackedRevision } from "./sync";

type Status = Schemas["SourceStatus"];
type Hold = Schemas["Held"];

function pinning(status: Status, revision: string): Proposal {
  const source = status.name;
  return {
    effect: (
      <>
        <p>
          This pins the source to <code>{revision.slice(0, 7)}</code>, bypassing approval and sync
          windows. New commits wait until you unpin it.
        </p>
        {findSuspension(status) && (
          <Notice tone="warn">
            The source is suspended. The pin takes effect when you resume it.
          </Notice>
        )}
      </>
    ),
    plan: { source, revision, ignoredHolds: ["Approval", "Window"] },
    fields: [REASON, EXPIRY],
    request: ({ reason, lasts }) => ({
      setOverride: { source, order: { pin: revision }, reason, lasts },
    }),
  };
}

function RollbackChanges({ changes = [] }: Pick<Schemas["RollbackTarget"], "changes">) {
  const unrelated = changes.filter((it) => it.needsConfirmation).map((it) => nameOf(it.object));
  const hasPlan = useIsClusterReader();
  return (
    <>
      {unrelated.length > 0 && (
        <Notice tone="bad" title="This deletes objects that are older than the last change">
          {unrelated.join(", ")}
        </Notice>
      )}
      {!hasPlan &&
        changes.map(({ object, operation, fields }) => (
          <p key={objectId(object)}>
            {nameOf(object)} is {operation}{" "}
            <span className="muted">{fields.map((it) => it.path).join(", ")}</span>
          </p>
        ))}
    </>
  );
}

/** Pins a revision that was applied before; by default the target of `kelson rollback`. */
export function rollBack(status: Status, chosen?: string, namespace?: string): Action {
  return {
    label: chosen ? "Pin" : "Roll back",
    icon: Undo2,
    title: chosen ? `Pin ${status.name} to ${chosen.slice(0, 7)}` : `Roll back ${status.name}`,
    done: `Pinned ${status.name}`,
    namespace,
    async propose() {
      if (chosen) return pinning(status, chosen);
      const query = { source: status.name, namespace };
      const plan = await unwrap(api.GET("/v1/history/rollback", { params: { query } }));
      const { revision, changes = [] } = plan;
      if (revision) {
        const proposal = pinning(status, revision);
        const effect = (
          <>
            {proposal.effect}
            <PlanWarnings warnings={plan.warnings} />
            <RollbackChanges changes={changes} />
          </>
        );
        return { ...proposal, effect };
      }
      return {
        effect: (
          <Notice tone="warn" title="No rollback target">
            The history has no revision before the last change. Revert the commit in git.
          </Notice>
        ),
      };
    },
  };
}

export function unpin(status: Status, pin: Schemas["Override"]): Action {
  const { name: source, waiting } = status;
  return {
    label: "Unpin",
    icon: PinOff,
    title: `Unpin ${source}`,
    done: `Unpinned ${source}`,
    propose: () => ({
      effect: (
        <>
          <p>The source returns to the revision that it tracks.</p>
          {waiting && waiting.restores.length > 0 && (
            <Notice tone="bad" title="This brings back a rolled-back release">
              {waiting.restores.map(nameOf).join(", ")}
            </Notice>
          )}
        </>
      ),
      plan: { source, revision: waiting?.revision ?? trackedRevision(status) },
      request: () => lifting(source, pin),
    }),
  };
}

/** These holds cover a whole revision, and list objects that another one may decide about. */
const WHOLE_REVISION = ["Approval", "Atomic", "Behind", "ForcePush", "Window"];

/** The IDs of the objects whose deletion this hold's confirmation does not permit. */
function heldByOthers(hold: Hold, others: Hold[]): string[] {
  const own = new Set(hold.objects.map(objectId));
  return others.flatMap(({ reason, objects }) =>
    objects.map(objectId).filter((id) => !WHOLE_REVISION.includes(reason) || !own.has(id)),
  );
}

/** Releases one hold. The kernel rejects the digest if the hold has changed since it was shown. */
export function release({ name: source, holds }: Status, revision: string, hold: Hold): Action {
  const others = holds.filter((it) => it.reason !== hold.reason);
  const heldObjects = heldByOthers(hold, others);
  const own = hold.objects.filter((it) => !heldObjects.includes(objectId(it)));
  const isApproval = hold.reason === "Approval";
  const target = `${revision.slice(0, 7)} for ${source}`;
  return {
    label: isApproval ? "Approve" : "Confirm",
    icon: Check,
    title: `${isApproval ? "Approve" : "Confirm"} ${target}`,
    done: `${isApproval ? "Approved" : "Confirmed"} ${target}`,
    style: isApproval ? "primary" : "danger",
    propose: () => ({
      effect: isApproval ? (
        <p>You approve these changes. A commit with other changes needs a new approval.</p>
      ) : (
        <HoldNotice hold={{ ...hold, objects: own }} />
      ),
      plan: { source, revision, ignoredHolds: [hold.reason], heldObjects },
      request: () => ({ confirm: { source, revision, hold: hold.digest ?? hold.reason } }),
    }),
  };
}

export function promote(status: Status, from: Status, revision: string): Action {
  const source = status.name;
  const isForced = from.health !== "Healthy" || from.isOffTrial === true;
  const target = `${revision.slice(0, 7)} to ${source}`;
  return {
    label: isForced ? "Force promotion" : "Promote",
    icon: ChevronsRight,
    title: `Promote ${target}`,
    done: `Promoted ${target}`,
    style: isForced ? "danger" : "primary",
    propose: () => ({
      effect: (
        <>
          <p>
            The revision skips the rest of its soak in {from.name}. Approval and sync windows still
            apply.
          </p>
          {isForced && (
            <Notice tone="bad" title="This skips the health check">
              {from.name} is{" "}
              {from.health === "Healthy"
                ? "suspended, pinned or otherwise different from its branch"
                : from.health}
              .
            </Notice>
          )}
          {pinnedRevision(status) && (
            <Notice tone="warn">
              {source} is pinned. The promotion takes effect when you unpin it.
            </Notice>
          )}
        </>
      ),
      plan: { source, revision },
      fields: [{ ...REASON, required: isForced }],
      request: ({ reason = `from ${from.name}` }) => ({
        // With a soak, the kernel checks that the revision is still healthy.
        setOverride: { source, order: { promote: revision }, reason, soak: isForced ? null : "0s" },
      }),
    }),
  };
}
