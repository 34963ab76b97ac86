import { type ReactNode, useMemo } from "react";
import { parseDocument, stringify, visit } from "yaml";
import type { Schemas } from "@/api/client";
import { Card } from "@/components/Card";
import { CopyButton } from "@/components/CopyButton";
import { ScrollArea } from "@/components/ScrollArea";
import { Provenance } from "./Provenance";

function highlight(text: string): ReactNode[] {
  const parts: ReactNode[] = [];
  let position = 0;
  visit(parseDocument(text), {
    Scalar(role, { range, value }) {
      if (!range || (role !== "key" && typeof value === "string")) return;
      const [start, end] = range;
      parts.push(
        text.slice(position, start),
        <span key={start} className={role === "key" ? "yaml-key" : "yaml-literal"}>
          {text.slice(start, end)}
        </span>,
      );
      position = end;
    },
  });
  return [...parts, text.slice(position)];
}

export function Manifest({ view }: { view: Schemas["ObjectView"] }) {
  const { apiVersion, kind, metadata, spec } = view;
  const text = useMemo(
    () => stringify({ apiVersion, kind, metadata, spec }, { lineWidth: 0 }),
    [apiVersion, kind, metadata, spec],
  );
  const highlighted = useMemo(() => highlight(text), [text]);
  return (
    <div className="split">
      <Card
        flush
        title="Live manifest"
        actions={
          <>
            <span className="muted">With overlays and defaults applied</span>
            <CopyButton text={text} />
          </>
        }
      >
        <ScrollArea label="YAML">
          <pre className="manifest">{highlighted}</pre>
        </ScrollArea>
      </Card>
      <Provenance view={view} />
    </div>
  );
}
