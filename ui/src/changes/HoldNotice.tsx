import type { ReactNode } from "react";
import type { Schemas } from "@/api/client";
import { objectId } from "@/components/links";
import { Message } from "@/components/Message";
import { Notice } from "@/components/Notice";
import { count, humanize } from "@/format";
import { ShowMore } from "./ShowMore";

export function HoldNotice({ hold, action }: { hold: Schemas["Held"]; action?: ReactNode }) {
  return (
    <Notice tone="warn" title={`Held: ${humanize(hold.reason).toLowerCase()}`}>
      <div className="stack tight">
        <p>
          <Message text={hold.message} />
        </p>
        {hold.objects.length > 0 && (
          <div className="row">
            <ShowMore items={hold.objects}>
              {(object) => (
                <code key={objectId(object)}>
                  {object.kind} {object.namespace}/{object.name}
                </code>
              )}
            </ShowMore>
            {hold.more ? `and ${count(hold.more)} more` : null}
          </div>
        )}
        {action && <div>{action}</div>}
      </div>
    </Notice>
  );
}
