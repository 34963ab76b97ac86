import type { ReactNode } from "react";
import type { Tone } from "./Badge";

interface Props {
  /** The accessible name. It is not displayed. */
  label: string;
  value: number;
  max: number;
  /** Replaces the percentage beside the bar. */
  text?: ReactNode;
  /** By default the bar warns when it is nearly full. */
  tone?: Tone;
}

export function Meter({ label, value, max, text, tone }: Props) {
  const percent = max > 0 ? (100 * value) / max : 0;
  const rounded = `${Math.round(percent)}%`;
  return (
    <span className={`meter tone-${tone ?? (percent >= 90 ? "warn" : "info")}`}>
      <span className="meter-track" role="img" aria-label={`${label}: ${rounded}`}>
        {percent > 0 && <span style={{ width: `${Math.min(percent, 100)}%` }} />}
      </span>
      <span className="meter-text">{text ?? rounded}</span>
    </span>
  );
}
