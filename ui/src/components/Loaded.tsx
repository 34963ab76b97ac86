import type { UseQueryResult } from "@tanstack/react-query";
import type { ReactNode } from "react";
import { isTransient } from "@/api/client";
import { ErrorState } from "./ErrorState";
import { Skeleton } from "./Skeleton";

interface Props<T> {
  query: UseQueryResult<T>;
  children(data: T): ReactNode;
}

/** Renders a query's result. During an outage the last data stays, and the shell marks it stale. */
export function Loaded<T>({ query, children }: Props<T>) {
  const { data, error } = query;
  if (error && (data === undefined || !isTransient(error))) {
    return <ErrorState error={error} onRetry={() => query.refetch()} />;
  }
  return data === undefined ? <Skeleton /> : children(data);
}
