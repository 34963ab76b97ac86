import { ChevronRight } from "lucide-react";
import type { ReactNode } from "react";
import type { Schemas } from "@/api/client";
import { Badge, type Tone } from "@/components/Badge";
import type { ObjectKey } from "@/components/links";
import { humanize } from "@/format";
import "./changes.css";

type Operation = Schemas["PlannedOperation"] | "file";

const TONES: Record<Operation, Tone> = {
  create: "ok",
  update: "info",
  delete: "bad",
  transfer: "muted",
  file: "muted",
};

interface Props {
  operation: Operation;
  /** An object, or the path of a file. */
  subject: ObjectKey | string;
  origin?: Schemas["Origin"] | null;
  children: ReactNode;
}

/** The collapsible change of one object or file. */
export function ChangeBlock({ operation, subject, origin, children }: Props) {
  return (
    <details className="change" open>
      <summary className="row">
        <ChevronRight size={14} />
        <Badge tone={TONES[operation]}>{humanize(operation)}</Badge>
        <strong className="grow">
          {typeof subject === "string"
            ? subject
            : `${subject.kind} ${subject.namespace}/${subject.name}`}
        </strong>
        {origin && (
          <span className="mono muted wide">
            {origin.file}:{origin.line}
          </span>
        )}
      </summary>
      {children}
    </details>
  );
}
