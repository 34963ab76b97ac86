import { useIsClusterReader } from "@/shell/useNamespace";
import type { Schemas } from "./client";
import { useApi } from "./useApi";

type Name = string | null | undefined;

/** The subject and author of a commit, if it exists and the user may read the repository. */
export function useCommit(source: Name, revision: Name): Schemas["Commit"] | undefined {
  const enabled = useIsClusterReader() && Boolean(source && revision);
  const query = { source: source ?? "", revision: revision ?? "", limit: 1 };
  return useApi("/v1/git/commits", query, { enabled, live: false }).data?.items[0];
}
