import { type ReactNode, useState } from "react";
import { count } from "@/format";
import "./changes.css";

interface Props<Item> {
  items: Item[];
  step?: number;
  children(item: Item, position: number): ReactNode;
}

/** Renders a long list in steps, so that a large change cannot freeze the page. */
export function ShowMore<Item>({ items, step = 20, children }: Props<Item>) {
  const [shown, setShown] = useState(step);
  return (
    <>
      {items.slice(0, shown).map(children)}
      {items.length > shown && (
        <button
          type="button"
          className="button small show-more"
          onClick={() => setShown(shown + step)}
        >
          Show more ({count(items.length - shown)} left)
        </button>
      )}
    </>
  );
}
