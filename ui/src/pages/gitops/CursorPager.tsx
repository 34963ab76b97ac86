import { useParam } from "@/shell/useParam";

/** Pages backwards through time with a cursor in the query parameter `name`. */
export function CursorPager({ name, next }: { name: string; next?: string | null }) {
  const [cursor, setCursor] = useParam(name);
  if (!cursor && !next) return null;
  return (
    <div className="row">
      <button
        type="button"
        className="button small"
        disabled={!cursor}
        onClick={() => setCursor("")}
      >
        Newest
      </button>
      <button
        type="button"
        className="button small"
        disabled={!next}
        onClick={() => setCursor(next ?? "")}
      >
        Older
      </button>
    </div>
  );
}
