import type { Schemas } from "@/api/client";

export function Author({ by }: { by: Schemas["Principal"] }) {
  return (
    <span>
      {by.actor} <span className="muted">({by.via})</span>
    </span>
  );
}
