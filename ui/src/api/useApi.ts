import { keepPreviousData, type UseQueryResult, useQuery } from "@tanstack/react-query";
import { api, isTransient, unwrap } from "./client";
import type { paths } from "./generated/schema";

type Json<T> = { get: { responses: { 200: { content: { "application/json": T } } } } };
type ReadPath = { [P in keyof paths]: paths[P] extends Json<unknown> ? P : never }[keyof paths];

export type ResponseOf<P extends ReadPath> = paths[P] extends Json<infer T> ? T : never;
export type QueryOf<P extends ReadPath> = paths[P]["get"]["parameters"]["query"];

interface Options {
  enabled?: boolean;
  /** Refetches at this interval, for data that is not in the replicated state. */
  pollMs?: number;
  /** Whether a change in the cluster refetches the query. The default is true. */
  live?: boolean;
  /** Shows the previous result while new parameters load, as filters and paging need. */
  keepPrevious?: boolean;
}

const RECOVERY_MS = 3000;

/** Reads a route and keeps the result current. Parameters that are empty strings are omitted. */
export function useApi<P extends ReadPath>(
  path: P,
  parameters?: QueryOf<P>,
  { enabled = true, pollMs, live = true, keepPrevious = false }: Options = {},
): UseQueryResult<ResponseOf<P>> {
  const query = Object.fromEntries(
    Object.entries(parameters ?? {}).filter(([, value]) => value !== ""),
  );
  // openapi-fetch cannot resolve its signature for a generic path.
  const get = api.GET as unknown as (
    path: P,
    init: object,
  ) => Promise<{ data?: ResponseOf<P>; response: Response }>;
  return useQuery<ResponseOf<P>>({
    queryKey: [path, query],
    queryFn: ({ signal }) => unwrap(get(path, { params: { query }, signal })),
    enabled,
    meta: { live },
    refetchOnWindowFocus: live,
    refetchInterval: ({ state: { error } }) =>
      error ? isTransient(error) && RECOVERY_MS : (pollMs ?? false),
    placeholderData: keepPrevious ? keepPreviousData : undefined,
  });
}
