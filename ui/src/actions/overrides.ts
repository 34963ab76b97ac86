import type { Schemas } from "@/api/client";
import { type ObjectKey, objectId } from "@/components/links";

type Status = Schemas["SourceStatus"];

function orders(status: Status): Schemas["Order"][] {
  return (status.overrides ?? []).map(({ order }) => order);
}

export function pinnedRevision(status: Status): string | undefined {
  return orders(status).find((order) => "pin" in order)?.pin;
}

export function promotedRevision(status: Status): string | undefined {
  return orders(status).find((order) => "promote" in order)?.promote;
}

export function findPin(status: Status): Schemas["Override"] | undefined {
  return status.overrides?.find(({ order }) => "pin" in order);
}

/** The suspension of this object, or without one, of the whole source. */
export function findSuspension(
  status: Status,
  object?: ObjectKey,
): Schemas["Override"] | undefined {
  const id = (key?: ObjectKey | null) => (key ? objectId(key) : "");
  return status.overrides?.find(
    ({ order }) => "suspend" in order && id(order.suspend) === id(object),
  );
}

/** Lifts exactly this override. The kernel refuses if it has been set again since. */
export function lifting(source: string, { order, at }: Schemas["Override"]): Schemas["Request"] {
  return { setOverride: { source, order, lifts: true, seen: at } };
}

/** The revision that a source has seen and does not apply. */
export function waitingRevision({ applied, observed, waiting }: Status): string | undefined {
  const next = observed === applied ? waiting?.revision : observed;
  return next && next !== applied ? next : undefined;
}
