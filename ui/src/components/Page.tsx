import { type ReactNode, useEffect } from "react";
import { Link } from "wouter";

interface Props {
  title: string;
  subtitle?: ReactNode;
  badges?: ReactNode;
  actions?: ReactNode;
  crumbs?: { label: string; href: string }[];
  children: ReactNode;
}

export function Page({ title, subtitle, badges, actions, crumbs, children }: Props) {
  useEffect(() => {
    document.title = `${title} · Kelson`;
  }, [title]);
  return (
    <div className="stack">
      <header className="page-header">
        <div className="page-heading">
          {crumbs && (
            <nav className="crumbs" aria-label="Breadcrumb">
              {crumbs.map(({ label, href }) => (
                <Link key={label + href} href={href}>
                  {label}
                </Link>
              ))}
            </nav>
          )}
          <div className="row">
            <h1>{title}</h1>
            {badges}
          </div>
          {subtitle && <div className="muted">{subtitle}</div>}
        </div>
        {actions && <div className="row">{actions}</div>}
      </header>
      {children}
    </div>
  );
}
