import type { ObjectKey } from "@/components/links";

/** Kinds that configure the cluster. A namespace role is not enough to suspend one. */
export const CLUSTER_KINDS: string[] = [
  "Source",
  "Environment",
  "Policy",
  "Framework",
  "Namespace",
  "Cluster",
  "AgentPool",
];

export function nameOf({ namespace, name }: ObjectKey): string {
  return `${namespace}/${name}`;
}
