import { Inbox, type LucideIcon } from "lucide-react";
import type { ReactNode } from "react";

interface Props {
  title: string;
  icon?: LucideIcon;
  children?: ReactNode;
}

export function Empty({ title, icon: Icon = Inbox, children }: Props) {
  return (
    <div className="empty">
      <Icon size={22} />
      <strong>{title}</strong>
      {children && <div className="muted">{children}</div>}
    </div>
  );
}
