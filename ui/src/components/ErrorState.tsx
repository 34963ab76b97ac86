import { ApiError, isTransient } from "@/api/client";
import { Message } from "./Message";
import { Notice } from "./Notice";

const TITLES: Record<number, string> = {
  0: "No connection",
  400: "Invalid request",
  401: "Not logged in",
  403: "Permission denied",
  404: "Not found",
  409: "Rejected",
  503: "Temporarily unavailable",
};

export function ErrorState({ error, onRetry }: { error: unknown; onRetry?(): void }) {
  const problem = error instanceof ApiError ? error : undefined;
  return (
    <Notice tone="bad" title={(problem && TITLES[problem.status]) ?? "Request failed"}>
      <p>
        <Message text={error instanceof Error ? error.message : String(error)} />{" "}
        {problem?.code && <code>{problem.code}</code>}
      </p>
      {problem?.hint && (
        <p>
          Hint: <Message text={problem.hint} />
        </p>
      )}
      {onRetry && isTransient(error) && (
        <button type="button" className="button small" onClick={onRetry}>
          Retry
        </button>
      )}
    </Notice>
  );
}
