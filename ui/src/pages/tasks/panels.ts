// Each panel has a large library of its own, which loads when the panel is first shown.
import "./tasks.css";
import { lazy } from "react";

export const Logs = lazy(async () => ({ default: (await import("./logs/Logs")).Logs }));
export const Usage = lazy(async () => ({ default: (await import("./usage/Usage")).Usage }));
export const Terminal = lazy(async () => ({
  default: (await import("./terminal/Terminal")).Terminal,
}));
