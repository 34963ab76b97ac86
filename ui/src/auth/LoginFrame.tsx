import type { ReactNode } from "react";
import logo from "@/shell/logo.svg";
import "./auth.css";

interface Props {
  title: string;
  /** Appears after a second, so that it does not flash during a normal page load. */
  delayed?: boolean;
  children: ReactNode;
}

export function LoginFrame({ title, delayed, children }: Props): ReactNode {
  return (
    <main className={delayed ? "login login-delayed" : "login"}>
      <header>
        <img src={logo} alt="" width={44} height={44} />
        <h1>{title}</h1>
        <p className="muted mono">{location.host}</p>
      </header>
      <div className="login-card stack">{children}</div>
    </main>
  );
}
