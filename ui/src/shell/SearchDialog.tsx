import { type KeyboardEvent, useEffect, useId, useState } from "react";
import { Link, useLocation } from "wouter";
import type { Schemas } from "@/api/client";
import { useApi } from "@/api/useApi";
import { Badge } from "@/components/Badge";
import { Dialog } from "@/components/Dialog";
import { Empty } from "@/components/Empty";
import { ErrorState } from "@/components/ErrorState";
import { objectHref, taskHref } from "@/components/links";
import { humanize } from "@/format";
import { useDestinations } from "./destinations";
import { scoped } from "./useNamespace";

interface Choice {
  type: string;
  label: string;
  detail?: string;
  href: string;
}

function choiceOf({ type, id, name, object }: Schemas["SearchResult"]): Choice {
  if (type === "object" && object) {
    return {
      type: object.kind,
      label: object.name,
      detail: object.namespace,
      href: objectHref(object),
    };
  }
  const href = {
    object: scoped("/workloads", { q: name }),
    task: taskHref(id),
    agent: scoped(`/agents/${id}`),
    volume: scoped("/volumes", { q: id, namespace: object?.namespace }),
    namespace: scoped("/workloads", { namespace: name }),
    source: scoped(`/sources/${name}`),
    member: scoped("/members"),
    revision: scoped("/history", { source: name, to: id }),
  }[type];
  const detail = [object?.namespace, id !== name && id].filter(Boolean).join(" · ");
  return { type: humanize(type), label: name, detail, href };
}

export function SearchDialog({ onClose }: { onClose(): void }) {
  const id = useId();
  const [, navigate] = useLocation();
  const [text, setText] = useState("");
  const [active, setActive] = useState(0);
  const [isSubmitted, setSubmitted] = useState(false);
  const q = text.trim();
  const search = useApi(
    "/v1/search",
    { q, limit: 20 },
    { enabled: q !== "", live: false, keepPrevious: true },
  );
  const isSettled = q === "" || !(search.isPending || search.isPlaceholderData);
  const choices: Choice[] = [
    ...(q ? (search.data?.items.map(choiceOf) ?? []) : []),
    ...useDestinations()
      .filter(({ label }) => label.toLowerCase().includes(q.toLowerCase()))
      .map(({ label, path }) => ({ type: "Page", label, href: scoped(path) })),
  ];
  const target = choices[active]?.href;

  // Enter right after a paste must wait for the results of the pasted text.
  useEffect(() => {
    if (!(isSubmitted && isSettled && target)) return;
    onClose();
    navigate(target);
  }, [isSubmitted, isSettled, target, navigate, onClose]);

  function onKeyDown(event: KeyboardEvent) {
    const step = { ArrowDown: 1, ArrowUp: -1, Enter: 0 }[event.key];
    if (step === undefined || event.nativeEvent.isComposing) return;
    event.preventDefault();
    const next = (active + step + choices.length) % Math.max(choices.length, 1);
    setSubmitted(event.key === "Enter");
    setActive(next);
    document.getElementById(id + next)?.scrollIntoView({ block: "nearest" });
  }

  return (
    <Dialog title="Search" onClose={onClose}>
      <input
        data-autofocus
        role="combobox"
        aria-label="Name or ID"
        aria-controls={id}
        aria-expanded={choices.length > 0}
        aria-activedescendant={target && id + active}
        placeholder="Workload, task, agent, volume, commit or page"
        spellCheck={false}
        autoCapitalize="none"
        value={text}
        onKeyDown={onKeyDown}
        onChange={(event) => {
          setText(event.target.value);
          setActive(0);
          setSubmitted(false);
        }}
      />
      {search.error && <ErrorState error={search.error} />}
      <div
        id={id}
        className="search-results"
        role="listbox"
        aria-label="Results"
        hidden={choices.length === 0}
      >
        {choices.map(({ type, label, detail, href }, index) => (
          <Link
            key={type + label + href}
            id={id + index}
            role="option"
            aria-selected={index === active}
            tabIndex={-1}
            href={href}
            onClick={onClose}
          >
            {label}
            <span className="muted grow">{detail}</span>
            <Badge>{type}</Badge>
          </Link>
        ))}
      </div>
      {isSettled && search.isSuccess && choices.length === 0 && (
        <Empty title="No results">
          Try part of a name, or an ID such as <code>tsk_42</code>.
        </Empty>
      )}
    </Dialog>
  );
}
