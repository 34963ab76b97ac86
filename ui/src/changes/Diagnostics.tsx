import type { Schemas } from "@/api/client";
import { Message } from "@/components/Message";
import { Notice } from "@/components/Notice";
import { ShowMore } from "./ShowMore";

interface Props {
  title: string;
  tone: "bad" | "warn";
  items: Schemas["Fault"][];
}

/** Validation errors or warnings with their positions and fixes. */
export function Diagnostics({ title, tone, items }: Props) {
  if (items.length === 0) return null;
  return (
    <Notice tone={tone} title={title}>
      <ShowMore items={items} step={5}>
        {({ code, file, line, column, message, hint, sourceLine }, position) => (
          <div key={position} className="diagnostic">
            <p>
              {file && (
                <strong className="mono">{[file, line, column].filter(Boolean).join(":")} </strong>
              )}
              <Message text={message} /> <code>{code}</code>
            </p>
            {sourceLine && <pre>{sourceLine}</pre>}
            {hint && (
              <p className="muted">
                Hint: <Message text={hint} />
              </p>
            )}
          </div>
        )}
      </ShowMore>
    </Notice>
  );
}
