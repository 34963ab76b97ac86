import { Fragment } from "react";
import { Link, useLocation } from "wouter";
import { useDestinations } from "./destinations";
import { scoped, useNamespace } from "./useNamespace";

export function Navigation({ onNavigate }: { onNavigate?(): void }) {
  const [current] = useLocation();
  const namespace = useNamespace();
  return (
    <nav className="navigation" aria-label="Main">
      {useDestinations().map(({ section, label, path, icon: Icon }, index, all) => (
        <Fragment key={path}>
          {section && section !== all[index - 1]?.section && <span>{section}</span>}
          <Link
            href={scoped(path, { namespace })}
            aria-current={current === path || current.startsWith(`${path}/`) ? "page" : undefined}
            onClick={onNavigate}
          >
            <Icon size={16} />
            {label}
          </Link>
        </Fragment>
      ))}
    </nav>
  );
}
