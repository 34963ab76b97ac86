import type { Tone } from "@/components/Badge";
import "./changes.css";

/** One side of a changed field, as JSON, so that a change of type or whitespace is visible. */
export function Value({ value, tone }: { value: unknown; tone: Tone }) {
  if (value === null || value === undefined) return <span className="muted">not set</span>;
  return <span className={`change-value mono tone-${tone}`}>{JSON.stringify(value)}</span>;
}
