import { count } from "@/format";
import { PAGE_SIZE } from "./useList";

interface Props {
  label: string;
  offset: number;
  total: number;
  onOffset(offset: number): void;
}

export function Pager({ label, offset, total, onOffset }: Props) {
  if (total <= PAGE_SIZE && offset === 0) return null;
  const end = Math.min(offset + PAGE_SIZE, total);
  return (
    <nav className="pager" aria-label={`${label} pages`}>
      <span className="muted grow">
        {count(offset + 1)}–{count(end)} of {count(total)}
      </span>
      <button
        type="button"
        className="button small"
        disabled={offset === 0}
        onClick={() => onOffset(Math.max(0, offset - PAGE_SIZE))}
      >
        Previous
      </button>
      <button
        type="button"
        className="button small"
        disabled={end === total}
        onClick={() => onOffset(end)}
      >
        Next
      </button>
    </nav>
  );
}
