import { CircleUser } from "lucide-react";
import { type ReactNode, useId } from "react";
import { Badge } from "@/components/Badge";
import { useIdentity } from "./identity";
import { logOut, storedToken } from "./session";
import "./auth.css";

export function UserMenu(): ReactNode {
  const id = useId();
  const { who, rights } = useIdentity();
  const hasToken = storedToken() !== null;
  const name = hasToken ? who : "Local user";
  return (
    <>
      <button type="button" className="button" popoverTarget={id} aria-label={`Account: ${name}`}>
        <CircleUser size={16} />
        <span className="user-name">{name}</span>
      </button>
      <div id={id} popover="auto" className="user-menu">
        <strong>{name}</strong>
        {rights.map(({ role, namespace, by }) => (
          <p key={`${role} ${namespace} ${by}`}>
            <Badge tone="muted">{role}</Badge> {namespace ? `in ${namespace}` : "cluster-wide"}
          </p>
        ))}
        <a href="/ui/licenses.txt">Third-party licenses</a>
        {hasToken && (
          <button type="button" className="button" onClick={logOut}>
            Log out
          </button>
        )}
      </div>
    </>
  );
}
