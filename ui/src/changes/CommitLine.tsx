import type { Schemas } from "@/api/client";
import { Time } from "@/components/Time";

export function CommitLine({ commit }: { commit: Schemas["Commit"] }) {
  return (
    <span>
      <code title={commit.revision}>{commit.revision.slice(0, 7)}</code>{" "}
      <strong>{commit.subject}</strong>{" "}
      <span className="muted">
        · {commit.author}, <Time at={commit.at} />
      </span>
    </span>
  );
}
