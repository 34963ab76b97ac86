import assert from "node:assert/strict";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { test } from "node:test";
import { play } from "#kelson/testing";
import scheduler from "./scheduler.js";

// The SDK uses `add-demand` and `sync-demand` instead. The conformance suite calls these.
const KEYED_DEMAND = [
  "outcome.demand", "outcome.change-demand", "outcome.demand-agent", "outcome.demand-choices",
  "outcome.demand-together", "outcome.demand-sparing",
];

test("the probe calls every import of the treaty", () => {
  // What is said to Kelson is copied on its way.
  mkdirSync(".kelson/test", { recursive: true });
  const kelson = process.env.KELSON_BIN || "kelson";
  const script = `#!/bin/sh\ntee .kelson/test/said | "${kelson}" "$@"\n`;
  writeFileSync(".kelson/test/tap", script, { mode: 0o755 });
  process.env.KELSON_BIN = ".kelson/test/tap";
  play(scheduler, "scenarios/treaty.yaml");

  const said = readFileSync(".kelson/test/said", "utf8");
  const imports = ["tables", "outcome", "state", "clock", "limits", "log"].flatMap((name) => {
    const wit = readFileSync(`.kelson/wit/${name}.wit`, "utf8");
    return [...wit.matchAll(/([a-z-]+): func/g)].map(([, it]) => `${name}.${it}`);
  });
  assert.ok(imports.length > 50);
  assert.deepEqual(imports.filter((name) => !said.includes(`"import":"${name}"`)), KEYED_DEMAND);
});
