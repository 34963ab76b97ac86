import type { ReactNode } from "react";
import type { Tone } from "@/components/Badge";
import { ToneIcon } from "@/components/ToneIcon";

export interface Step {
  title: string;
  state: string;
  tone: Tone;
  isCurrent: boolean;
  detail: ReactNode;
}

/** The steps of a rollout or the phases of a plan. */
export function Steps({ steps }: { steps: Step[] }) {
  return (
    <ol className="steps">
      {[...steps.entries()].map(([position, { title, state, tone, isCurrent, detail }]) => (
        <li key={position} className={`tone-${tone}`} aria-current={isCurrent && "step"}>
          <div className="row">
            <ToneIcon tone={tone} />
            <strong>{title}</strong>
            <span className="step-state">{state}</span>
          </div>
          <div className="muted">{detail}</div>
        </li>
      ))}
    </ol>
  );
}
