import type { Query } from "@tanstack/react-query";
import { useEffect, useState } from "react";
import { subscribeToChanges } from "@/api/changes";
import { ApiError, isTransient } from "@/api/client";
import { queryClient } from "@/api/queryClient";

const TICK_MS = 500;

/** Repeating a denied request would only fill the log of refusals. */
function isLive({ meta, state: { error } }: Query): boolean {
  return meta?.live === true && !(error instanceof ApiError && error.status === 403);
}

function showsOldData({ state }: Query): boolean {
  return state.data !== undefined && isTransient(state.error);
}

/**
 * Refetches the displayed queries when the cluster changes, and returns since when they are stale.
 *
 * A request in flight may predate a change, so its query stays due until it can be sent again.
 * A hidden tab refetches nothing.
 */
export function useLiveUpdates(): Date | undefined {
  const [staleSince, setStaleSince] = useState<Date>();
  useEffect(() => {
    const cache = queryClient.getQueryCache();
    const due = new Set<Query>();
    let isConnected = true;

    function onChange() {
      for (const query of cache.findAll({ predicate: isLive })) {
        query.invalidate();
        due.add(query);
      }
    }

    const unsubscribe = subscribeToChanges({
      onChange,
      onConnection(connected) {
        if (connected && !isConnected) onChange();
        isConnected = connected;
      },
    });
    const timer = setInterval(() => {
      if (document.hidden) return;
      const idle = [...due].filter((query) => query.state.fetchStatus === "idle");
      for (const query of idle) due.delete(query);
      queryClient.refetchQueries({ type: "active", predicate: (query) => idle.includes(query) });
      const isStale = !isConnected || cache.findAll({ type: "active" }).some(showsOldData);
      setStaleSince((since) => (isStale ? (since ?? new Date()) : undefined));
    }, TICK_MS);
    return () => {
      unsubscribe();
      clearInterval(timer);
    };
  }, []);
  return staleSince;
}
