import type { Schemas } from "@/api/client";
import { ActionButton } from "./ActionButton";
import { findPin } from "./overrides";
import { promote, rollBack, unpin } from "./revision";
import { fetchNow, toggleSync } from "./sync";

interface Props {
  source: Schemas["SourceView"];
  /** The environment that it is promoted from. */
  previous?: Schemas["SourceView"];
  small?: boolean;
}

export function SourceActions({ source, previous, small }: Props) {
  const { status, settings } = source;
  const pin = findPin(status);
  // A pinned environment runs an older revision, which is no candidate.
  const candidate =
    previous && status.nextPromotion && !findPin(previous.status) && previous.status.applied;
  const namespace = source.operatorNamespace ?? undefined;
  const actions = [
    candidate && promote(status, previous.status, candidate),
    settings?.url && fetchNow(source),
    pin && { ...unpin(status, pin), namespace },
    status.applied && rollBack(status, undefined, namespace),
    { ...toggleSync(status), namespace },
  ];
  return actions.map(
    (action) => action && <ActionButton key={action.label} action={action} small={small} />,
  );
}
