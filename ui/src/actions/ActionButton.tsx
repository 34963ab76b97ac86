import { Lock } from "lucide-react";
import { useContext } from "react";
import { OpenAction } from "./ActionHost";
import type { Action } from "./action";
import { useDenial } from "./permission";

/** Opens an action's dialog. Without the role, a user can still review the effect. */
export function ActionButton({ action, small }: { action: Action; small?: boolean }) {
  const open = useContext(OpenAction);
  const denial = useDenial(action);
  const Icon = denial ? Lock : action.icon;
  return (
    <button
      type="button"
      className={`button ${small ? "small" : ""} ${denial ? "locked" : (action.style ?? "")}`}
      title={denial ?? action.title}
      aria-haspopup="dialog"
      onClick={() => open(action)}
    >
      <Icon size={small ? 12 : 14} />
      {action.label}
    </button>
  );
}
