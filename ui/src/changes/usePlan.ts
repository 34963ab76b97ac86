import { type UseQueryResult, useQuery } from "@tanstack/react-query";
import { useId } from "react";
import { api, type Schemas, unwrap } from "@/api/client";

export type Plan = Schemas["RevisionPlan"];

/** Options for a query whose result must not change while a user reviews it. */
export const SNAPSHOT = { staleTime: "static", gcTime: 0, meta: { live: false } } as const;

/**
 * Plans a revision once, for every source that gets it unless `alone` is set. No other component
 * shares the result, which may be out of date by then.
 */
export function usePlan(
  target: { source: string; revision: string } | undefined,
  { alone }: { alone: boolean },
): UseQueryResult<Plan> {
  const query = { source: target?.source ?? "", revision: target?.revision ?? "", alone };
  return useQuery({
    ...SNAPSHOT,
    queryKey: ["plan", useId(), query],
    queryFn: ({ signal }) => unwrap(api.GET("/v1/git/plan", { params: { query }, signal })),
    enabled: target !== undefined,
  });
}
