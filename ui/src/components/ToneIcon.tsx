import { CircleAlert, CircleCheck, CircleDashed, CircleDot, TriangleAlert } from "lucide-react";
import type { Tone } from "./Badge";

const ICONS = {
  ok: CircleCheck,
  warn: TriangleAlert,
  bad: CircleAlert,
  info: CircleDot,
  muted: CircleDashed,
};

/** Gives each tone a shape, so that colour is never the only signal. */
export function ToneIcon({ tone, size = 16 }: { tone: Tone; size?: number }) {
  const Icon = ICONS[tone];
  return <Icon size={size} className={`tone-icon tone-${tone}`} />;
}
