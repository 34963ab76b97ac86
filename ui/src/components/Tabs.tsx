import { type KeyboardEvent, type ReactNode, useId } from "react";
import { count } from "@/format";
import { setParams, useParam } from "@/shell/useParam";

export interface Tab {
  id: string;
  label: string;
  count?: number;
  content: ReactNode;
}

/** Tabs whose selection is the `tab` query parameter. Entries that are `false` are omitted. */
export function Tabs({ label, tabs: entries }: { label: string; tabs: (Tab | false)[] }) {
  const id = useId();
  const [selected] = useParam("tab");
  const tabs = entries.filter((tab) => tab !== false);
  const active = tabs.find((tab) => tab.id === selected) ?? tabs[0];
  const select = (tab: Tab) => setParams({ tab: tab.id, q: "", sort: "" });

  function onKeyDown(event: KeyboardEvent, index: number) {
    const target = { ArrowLeft: index - 1, ArrowRight: index + 1, Home: 0, End: -1 }[event.key];
    const tab = target === undefined || event.altKey ? undefined : tabs.at(target % tabs.length);
    if (!tab) return;
    event.preventDefault();
    select(tab);
    document.getElementById(id + tab.id)?.focus();
  }

  if (!active) return null;
  return (
    <div className="stack">
      <div className="tabs" role="tablist" aria-label={label}>
        {tabs.map((tab, index) => (
          <button
            key={tab.id}
            id={id + tab.id}
            type="button"
            role="tab"
            aria-selected={tab === active}
            aria-controls={id}
            tabIndex={tab === active ? 0 : -1}
            onClick={() => select(tab)}
            onKeyDown={(event) => onKeyDown(event, index)}
          >
            {tab.label}
            {tab.count !== undefined && <span className="tab-count">{count(tab.count)}</span>}
          </button>
        ))}
      </div>
      <div
        key={active.id}
        id={id}
        className="stack"
        role="tabpanel"
        aria-labelledby={id + active.id}
      >
        {active.content}
      </div>
    </div>
  );
}
