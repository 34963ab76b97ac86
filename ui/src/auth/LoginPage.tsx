import { useMutation, useQuery } from "@tanstack/react-query";
import { type ReactNode, useState } from "react";
import { ApiError } from "@/api/client";
import { Message } from "@/components/Message";
import { Notice } from "@/components/Notice";
import { authRequest } from "./authRequest";
import { LoginFrame } from "./LoginFrame";
import { logIn } from "./login";
import { startOidc } from "./oidc";

function LoginError({ error }: { error: unknown }): ReactNode {
  const problem = error instanceof ApiError ? error : undefined;
  const rejected = problem?.status === 401;
  return (
    <Notice
      tone="bad"
      title={rejected ? "The token is invalid, expired or revoked" : "Login failed"}
    >
      <p>
        {problem?.code && `${problem.code}: `}
        <Message text={error instanceof Error ? error.message : String(error)} />
      </p>
      {!rejected && problem?.hint && (
        <p>
          Hint: <Message text={problem.hint} />
        </p>
      )}
    </Notice>
  );
}

/** `reason` is the error that ended the previous session or login. */
export function LoginPage({ reason }: { reason: unknown }): ReactNode {
  const [token, setToken] = useState("");
  const methods = useQuery({ queryKey: ["login"], queryFn: () => authRequest("methods") });
  const attempt = useMutation({ mutationFn: (method: () => Promise<void>) => method() });
  const error = attempt.isIdle ? (reason ?? methods.error) : attempt.error;
  const issuer = methods.data?.issuer;
  return (
    <LoginFrame title="Log in to Kelson">
      {Boolean(error) && <LoginError error={error} />}
      {issuer && (
        <>
          <button
            type="button"
            className="button primary"
            title={issuer}
            disabled={attempt.isPending}
            onClick={() => attempt.mutate(startOidc)}
          >
            Continue with single sign-on
          </button>
          <p className="login-divider muted">or</p>
        </>
      )}
      {methods.data?.proxy ? (
        <p>
          Open the latest link that <code>kelson ui</code> printed. Each link works once.
        </p>
      ) : (
        <form
          className="stack"
          onSubmit={(event) => {
            event.preventDefault();
            // Reloading discards whatever a previous user left in memory.
            attempt.mutate(() => logIn(token.trim()).then(() => location.reload()));
          }}
        >
          <label className="field">
            Token
            <input
              type="password"
              autoComplete="current-password"
              placeholder="kjt_…"
              required
              value={token}
              onChange={(event) => setToken(event.target.value)}
            />
          </label>
          <button
            type="submit"
            className={issuer ? "button" : "button primary"}
            disabled={attempt.isPending}
          >
            Log in
          </button>
          <p className="muted">
            Ask an administrator for a token, or run <code>kelson ui</code> to use your CLI
            credentials.
          </p>
        </form>
      )}
    </LoginFrame>
  );
}
