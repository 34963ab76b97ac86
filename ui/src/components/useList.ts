import { useParam } from "@/shell/useParam";

export const PAGE_SIZE = 50;

export interface List {
  /** Parameters for a list route. `sort` is a key, prefixed with `-` for descending order. */
  query: { q: string | undefined; sort: string | undefined; offset: number; limit: number };
  setSort(sort: string): void;
  setOffset(offset: number): void;
}

/** The text filter, order and page of a server-paged table, stored in the URL. */
export function useList(defaultSort?: string): List {
  const [q] = useParam("q");
  const [sort, setSort] = useParam("sort");
  const [offset, setOffset] = useParam("offset");
  return {
    query: {
      q: q || undefined,
      sort: sort || defaultSort,
      offset: Math.max(0, Number.parseInt(offset, 10) || 0),
      limit: PAGE_SIZE,
    },
    setSort,
    setOffset: (next) => setOffset(next > 0 ? String(next) : ""),
  };
}
