import type { Schemas } from "@/api/client";

export const HEALTHS: Schemas["Health"][] = [
  "Healthy",
  "Progressing",
  "Suspended",
  "Degraded",
  "Missing",
  "Unknown",
];
