import { ApiError, api, isTransient, type Schemas, unwrap } from "@/api/client";

/** Long enough for a leader election. */
const RETRY_FOR_MS = 20_000;
const RETRY_DELAY_MS = 500;

/**
 * One request that the kernel applies at most once, however often it is sent. Each has its own
 * client ID, so that tabs need no shared sequence number.
 */
export class Submission {
  private readonly client = `ui-${crypto.getRandomValues(new Uint32Array(3)).join("-")}`;
  private since?: Schemas["Submission"]["since"];

  constructor(private readonly request: Schemas["Request"]) {}

  /** Resolves to the scheduler's reply, if any. After a transient error the outcome is unknown. */
  async send(): Promise<string | undefined> {
    const signal = AbortSignal.timeout(RETRY_FOR_MS);
    let failure: unknown = new ApiError(0, {
      error: { message: "The cluster did not respond in time." },
    });
    while (!signal.aborted) {
      try {
        return await this.attempt(signal);
      } catch (error) {
        if (signal.aborted) break;
        // A connection that breaks within the response body throws a TypeError.
        if (isTransient(error)) failure = error;
        else if (!(error instanceof TypeError)) throw error;
        await new Promise((resolve) => setTimeout(resolve, RETRY_DELAY_MS));
      }
    }
    throw failure;
  }

  private async attempt(signal: AbortSignal): Promise<string | undefined> {
    this.since ??= (await unwrap(api.GET("/v1/client", { signal }))).since;
    const { client, since, request } = this;
    // A cluster with authentication replaces the actor with the user's name.
    const principal = { actor: "local", via: "ui" };
    const body = { client, sequence: 1, since, principal, request };
    const answer = await unwrap(api.POST("/v1/requests", { body, signal }));
    if (!("callFramework" in request && "done" in answer)) return undefined;

    const { framework, namespace } = request.callFramework;
    const query = { framework, namespace, call: answer.done.index };
    for (;;) {
      const reply = await unwrap(api.GET("/v1/frameworks/call", { params: { query }, signal }));
      if (!reply.isWaiting) return (reply.answer as { message?: string } | null)?.message;
    }
  }
}
