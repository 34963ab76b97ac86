// Each panel has a large library of its own, which loads when the panel is first shown.
import "./tasks.css";
import { deferred } from "@/components/deferred";

export const Logs = deferred(async () => (await import("./logs/Logs")).Logs);
export const Usage = deferred(async () => (await import("./usage/Usage")).Usage);
export const Terminal = deferred(async () => (await import("./terminal/Terminal")).Terminal);
