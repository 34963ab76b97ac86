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

/** Whether there is a suspension of this object, or without one, of the whole source. */
export function isSuspended(status: Status, object?: ObjectKey): boolean {
  const id = (key?: ObjectKey | null) => (key ? objectId(key) : "");
  return orders(status).some((order) => "suspend" in order && id(order.suspend) === id(object));
}
