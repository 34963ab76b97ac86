import type { Field } from "./action";

export const REASON: Field = {
  name: "reason",
  label: "Reason",
  required: true,
  validate: (value) => ([...value].length > 200 ? "Use at most 200 characters." : undefined),
};

export const DURATIONS: Record<string, string> = {
  "10m": "10 minutes",
  "30m": "30 minutes",
  "2h": "2 hours",
  "8h": "8 hours",
  "24h": "24 hours",
};

export const EXPIRY: Field = {
  name: "lasts",
  label: "Expires after",
  options: { "": "No expiry", ...DURATIONS },
};

const ASSIGNMENT = /^\s*([A-Za-z_]\w*)=(.*)$/;

export const VARIABLES: Field = {
  name: "variables",
  label: "Environment variables",
  hint: "One NAME=VALUE per line. They are stored unencrypted.",
  multiline: true,
  validate(value) {
    const line = value.split("\n").findIndex((text) => text.trim() && !ASSIGNMENT.test(text));
    return line < 0 ? undefined : `Line ${line + 1} must have the form NAME=VALUE.`;
  },
};

export function parseVariables(text = ""): Record<string, string> {
  const matches = text.split("\n").map((line) => ASSIGNMENT.exec(line));
  return Object.fromEntries(matches.flatMap((match) => (match ? [match.slice(1)] : [])));
}
