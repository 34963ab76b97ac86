import { type UseQueryResult, useQuery } from "@tanstack/react-query";
import { api, isTransient, unwrap } from "@/api/client";
import type { ObjectKey } from "@/components/links";

/**
 * Runs a scheduler's read-only command about a workload. The framework defines the answer's type.
 * Each call instantiates the scheduler, so it is polled instead of repeated on every change.
 */
export function useSchedulerQuery<Answer>(
  framework: string,
  verb: string,
  { kind, namespace, name }: ObjectKey,
): UseQueryResult<Answer> {
  const body = { framework, namespace, verb, arguments: { name: `${kind}/${name}` } };
  return useQuery({
    queryKey: ["/v1/frameworks/query", body],
    queryFn: async ({ signal }) =>
      (await unwrap(api.POST("/v1/frameworks/query", { body, signal }))).answer as Answer,
    refetchInterval: ({ state }) => (!state.error || isTransient(state.error)) && 3000,
  });
}
