import { ActionButton } from "@/actions/ActionButton";
import { release } from "@/actions/revision";
import type { Schemas } from "@/api/client";
import { HoldNotice } from "@/changes/HoldNotice";

/** What blocks a source's newest revision, with a button wherever a user can release it. */
export function Holds({ status }: { status: Schemas["SourceStatus"] }) {
  const { observed, holds } = status;
  return holds.map((hold) => (
    <HoldNotice
      key={hold.reason + hold.message}
      hold={hold}
      action={
        hold.digest && observed && <ActionButton action={release(status, observed, hold)} small />
      }
    />
  ));
}
