import { type ReactNode, useLayoutEffect, useState } from "react";
import { ApiError, isTransient } from "@/api/client";
import { ErrorState } from "@/components/ErrorState";
import { fetchIdentity, type Identity, IdentityContext } from "./identity";
import { LoginFrame } from "./LoginFrame";
import { LoginPage } from "./LoginPage";
import { linkCode, logInFromUrl } from "./login";
import { renewOidc } from "./oidc";
import { forgetToken, onSessionChange, storedToken, UNAUTHENTICATED } from "./session";

const RETRY_MS = 2_000;
/** How soon a changed role shows. The API enforces it immediately. */
const REFRESH_MS = 60_000;

type State =
  { phase: "connecting" | "anonymous"; error?: unknown } | { phase: "ready"; identity: Identity };

async function authenticate(): Promise<State> {
  const token = storedToken();
  try {
    return { phase: "ready", identity: await fetchIdentity() };
  } catch (error) {
    if (isTransient(error)) return { phase: "connecting", error };
    const rejected = error instanceof ApiError && error.status === 401;
    // The token stays during a renewal, because removing it would log out every tab.
    if (rejected && (await renewOidc())) return { phase: "anonymous" };
    if (rejected && token === storedToken()) forgetToken();
    return { phase: "anonymous", error: token || !rejected ? error : undefined };
  }
}

/** Renders its children for an authenticated user, and otherwise the login page at the same URL. */
export function AuthGate({ children }: { children: ReactNode }): ReactNode {
  const [state, setState] = useState<State>({ phase: "connecting" });
  // Every other request waits for this one, so it does not wait for the first paint.
  useLayoutEffect(() => {
    const mounted = new AbortController();
    const { signal } = mounted;
    // Set only between checks, so that the check's own 401 does not start another.
    let timer: number | undefined;
    const check = async (): Promise<void> => {
      clearTimeout(timer);
      timer = undefined;
      const next = await authenticate();
      // During an outage, the open page keeps showing its stale data.
      setState((last) => (last.phase === "ready" && next.phase === "connecting" ? last : next));
      if (next.phase === "anonymous" || signal.aborted) return;
      timer = window.setTimeout(check, next.phase === "ready" ? REFRESH_MS : RETRY_MS);
    };
    addEventListener(UNAUTHENTICATED, () => timer && check(), { signal });
    addEventListener("hashchange", () => linkCode() && location.reload(), { signal });
    onSessionChange(() => location.reload(), signal);
    logInFromUrl().then(check, (error) => setState({ phase: "anonymous", error }));
    return () => {
      mounted.abort();
      clearTimeout(timer);
    };
  }, []);

  if (state.phase === "ready") {
    return <IdentityContext value={state.identity}>{children}</IdentityContext>;
  }
  if (state.phase === "anonymous") return <LoginPage reason={state.error} />;
  return (
    <LoginFrame title="Connecting to the cluster" delayed>
      {Boolean(state.error) && <ErrorState error={state.error} />}
      <p className="muted">This page continues as soon as the cluster responds.</p>
    </LoginFrame>
  );
}
