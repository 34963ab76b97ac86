import { bytes, cpus, parseQuantity } from "@/format";

function isBytes(resource: string): boolean {
  return resource === "memory" || resource === "disk";
}

export function resourceLabel(resource: string): string {
  return { cpus: "CPU", memory: "Memory", disk: "Disk" }[resource] ?? resource;
}

/** Formats an amount of a resource, including a custom one such as `gpus`. */
export function quantity(resource: string, amount: string | undefined): string {
  return isBytes(resource) ? bytes(parseQuantity(amount)) : cpus(parseQuantity(amount));
}

/** Lists the nonzero amounts: `2 cpus, 4 GiB memory`. */
export function quantities(amounts: Record<string, string>): string {
  const present = Object.entries(amounts).filter(([, amount]) => parseQuantity(amount) > 0);
  return present.map(([name, amount]) => `${quantity(name, amount)} ${name}`).join(", ") || "–";
}
