import type { Schemas } from "@/api/client";
import { bytes, cpus, humanize, parseQuantity } from "@/format";

type Task = Schemas["TaskRow"];

/** How a task ended or why it is stopping, or "" if neither applies. */
export function outcome({ exit, stop }: Task): string {
  if (exit.oom) return "Out of memory";
  if (stop) return `Stopped by ${stop.by.actor} (${humanize(stop.reason).toLowerCase()})`;
  if (typeof exit.signal === "number") return `Signal ${exit.signal}`;
  if (typeof exit.code === "number") return `Exit code ${exit.code}`;
  return exit.reason ?? "";
}

export function requests({ resources }: Task): string {
  if (!resources) return "";
  return `${cpus(parseQuantity(resources.cpus))} CPU · ${bytes(parseQuantity(resources.memory))}`;
}
