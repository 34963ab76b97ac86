import { useEffectEvent, useLayoutEffect, useRef } from "react";
import { useLocation } from "wouter";
import { Dialog } from "@/components/Dialog";
import { useDestinations } from "./destinations";
import { scoped } from "./useNamespace";

const SEQUENCE_MS = 1500;

/** Focuses the first link of the next or previous row. */
function moveRow(step: 1 | -1): void {
  const rows = [...document.querySelectorAll("main :is(tbody > tr, .item-list > li):has(a)")];
  const current = rows.findIndex((row) => row.contains(document.activeElement));
  rows[Math.max(0, current + step)]?.querySelector("a")?.focus();
}

export function useShortcuts(open: (dialog: "search" | "shortcuts") => void): void {
  const [, navigate] = useLocation();
  const destinations = useDestinations();
  const prefixUntil = useRef(0);

  function actionFor(event: KeyboardEvent): (() => void) | undefined {
    const within = (selector: string) =>
      event.target instanceof Element && event.target.closest(selector);
    if (event.altKey || within("dialog, .xterm")) return undefined;
    if (event.ctrlKey || event.metaKey) return event.key === "k" ? () => open("search") : undefined;
    if (within("input, select, textarea")) return undefined;
    const isPrefixed = event.timeStamp < prefixUntil.current;
    prefixUntil.current = event.key === "g" ? event.timeStamp + SEQUENCE_MS : 0;
    const destination = isPrefixed && destinations.find(({ key }) => key === event.key);
    if (destination) return () => navigate(scoped(destination.path));
    return {
      "/": () => open("search"),
      "?": () => open("shortcuts"),
      f: () => document.querySelector<HTMLElement>("main [type=search]")?.focus(),
      j: () => moveRow(1),
      k: () => moveRow(-1),
    }[event.key];
  }

  const onKeyDown = useEffectEvent((event: KeyboardEvent) => {
    const action = actionFor(event);
    if (!action) return;
    event.preventDefault();
    action();
  });
  // A passive effect would miss a key that is pressed right after the first paint.
  useLayoutEffect(() => {
    addEventListener("keydown", onKeyDown);
    return () => removeEventListener("keydown", onKeyDown);
  }, []);
}

export function ShortcutsDialog({ onClose }: { onClose(): void }) {
  const shortcuts = [
    ["/", "Search"],
    ["f", "Filter this page"],
    ["j", "Next row"],
    ["k", "Previous row"],
    ["?", "Show the shortcuts"],
    ["Shift+Esc", "Leave the terminal"],
    ...useDestinations().flatMap(({ key, label }) => (key ? [[`g ${key}`, `Go to ${label}`]] : [])),
  ];
  return (
    <Dialog title="Keyboard shortcuts" onClose={onClose}>
      <dl className="shortcuts">
        {shortcuts.map(([keys, label]) => (
          <div key={keys}>
            <dt>{label}</dt>
            <dd>
              <kbd>{keys}</kbd>
            </dd>
          </div>
        ))}
      </dl>
    </Dialog>
  );
}
