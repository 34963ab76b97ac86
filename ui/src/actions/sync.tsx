import { Pause, Play, RefreshCw } from "lucide-react";
import { api, type Schemas, unwrap } from "@/api/client";
import { DriftFields } from "@/changes/DriftFields";
import { type ObjectKey, objectId } from "@/components/links";
import type { Action, Proposal } from "./action";
import { EXPIRY, REASON } from "./fields";
import { CLUSTER_KINDS, nameOf } from "./objects";
import { findSuspension, lifting, pinnedRevision, promotedRevision } from "./overrides";

type Status = Schemas["SourceStatus"];

/** The revision that a source tracks unless it is pinned. */
export function trackedRevision(status: Status): string {
  return promotedRevision(status) ?? "HEAD";
}

async function resumption(status: Status, object?: ObjectKey): Promise<Proposal> {
  const effect = <p>Pending commits are applied, and drift is corrected again.</p>;
  if (!object) {
    const revision = pinnedRevision(status) ?? trackedRevision(status);
    return { effect, plan: { source: status.name, revision } };
  }
  const query = { namespace: object.namespace };
  const drift = (await unwrap(api.GET("/v1/drift", { params: { query } }))).items.find(
    (item) =>
      objectId(item.object) === objectId(object) &&
      item.state === "open" &&
      item.plane === "specification" &&
      item.policy === "enforce",
  );
  return {
    effect: (
      <>
        {effect}
        {drift && <DriftFields item={drift} />}
      </>
    ),
  };
}

/** Suspends or resumes syncing of a source or of one of its objects. */
export function toggleSync(status: Status, object?: ObjectKey): Action {
  const target = object ? nameOf(object) : status.name;
  const namespace = object && !CLUSTER_KINDS.includes(object.kind) ? object.namespace : undefined;
  const override = { source: status.name, order: { suspend: object ?? null } };
  const suspension = findSuspension(status, object);
  if (suspension) {
    return {
      label: "Resume sync",
      icon: Play,
      title: `Resume syncing ${target}`,
      done: `Resumed syncing ${target}`,
      namespace,
      propose: async () => ({
        ...(await resumption(status, object)),
        request: () => lifting(status.name, suspension),
      }),
    };
  }
  return {
    label: "Suspend sync",
    icon: Pause,
    title: `Suspend syncing ${target}`,
    done: `Suspended syncing ${target}`,
    namespace,
    propose: () => ({
      effect: (
        <p>
          Commits are not applied, and drift is reported but not corrected. Tasks keep running and
          are still replaced if they fail.
          {!object &&
            !status.name.startsWith("Environment/") &&
            " Environments that read its repository are suspended with it."}
        </p>
      ),
      fields: [REASON, EXPIRY],
      request: ({ reason, lasts }) => ({ setOverride: { ...override, reason, lasts } }),
    }),
  };
}

export function fetchNow({ status, settings }: Schemas["SourceView"]): Action {
  return {
    label: "Fetch",
    icon: RefreshCw,
    isUnaudited: true,
    title: `Fetch ${status.name}`,
    done: `Requested a fetch of ${status.name}`,
    namespace: settings?.object.namespace,
    propose: () => ({
      effect: <p>The leader fetches the repository now. A new commit is applied as usual.</p>,
      request: () => ({ askFetch: { source: status.name } }),
    }),
  };
}
