import type { ReactNode } from "react";
import type { Tone } from "./Badge";
import { ToneIcon } from "./ToneIcon";

interface Props {
  tone: Tone;
  title?: ReactNode;
  children?: ReactNode;
}

export function Notice({ tone, title, children }: Props) {
  return (
    <div className={`notice tone-${tone}`} role={tone === "bad" ? "alert" : "status"}>
      <ToneIcon tone={tone} />
      <div className="grow">
        {title && <strong className="notice-title">{title}</strong>}
        {children}
      </div>
    </div>
  );
}
