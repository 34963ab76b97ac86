import { useLocation } from "wouter";
import { useApi } from "@/api/useApi";
import { scoped, useGrantedNamespaces, useNamespace } from "./useNamespace";
import { setParams } from "./useParam";

export function NamespacePicker() {
  const [path, navigate] = useLocation();
  const granted = useGrantedNamespaces();
  const selected = useNamespace();
  const root = granted.find((name) => `${selected}/`.startsWith(`${name}/`)) ?? granted[0];
  const { data, refetch } = useApi(
    "/v1/namespaces",
    { namespace: root },
    { live: false, pollMs: 60_000 },
  );
  const names = new Set([...granted, ...(data?.items.map((item) => item.name) ?? [])]);
  if (selected) names.add(selected);

  function select(namespace: string) {
    // A workload or a task belongs to one namespace, so its page is left for the list.
    const list = /^\/(workloads|tasks)(?=\/)/.exec(path);
    if (list) navigate(scoped(list[0], { namespace }));
    else setParams({ namespace });
  }

  return (
    <select
      aria-label="Namespace"
      className={selected ? "active" : undefined}
      value={selected ?? ""}
      onFocus={() => refetch()}
      onChange={(event) => select(event.target.value)}
    >
      {granted.length === 0 && <option value="">All namespaces</option>}
      {[...names].sort().map((name) => (
        <option key={name}>{name}</option>
      ))}
    </select>
  );
}
