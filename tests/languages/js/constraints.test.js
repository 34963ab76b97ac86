// Constraints that a kind has for all its tasks.

import assert from "node:assert/strict";
import { test } from "node:test";
import { attribute, demand, framework } from "#kelson";
import { declaredOf, describe } from "./.kelson/sdk/src/framework.js";

test("constraints are published in the schema", () => {
  const constraints = [
    attribute("gpu").is("a100"),
    attribute("disk").like("ssd*"),
    attribute("os").unlike("bsd"),
    attribute("machine").unique(),
    attribute("rack").maxPer(2),
    attribute("region").cluster(),
    attribute("zone").groupBy(1),
  ];
  const gym = framework({ name: "gym", version: "1" });
  gym.kind("Trainer", { spec: {}, constraints, tend() {} });
  assert.deepEqual(describe(declaredOf(gym)).kinds[0]?.schema["x-kelson-constraints"], [
    { attribute: "gpu", is: "a100" },
    { attribute: "disk", like: "ssd*" },
    { attribute: "os", unlike: "bsd" },
    { attribute: "machine", unique: true },
    { attribute: "rack", maxPer: 2 },
    { attribute: "region", cluster: true },
    { attribute: "zone", groupBy: 1 },
  ]);
});

test("a demand is bound to an agent by its number alone", () => {
  assert.equal(demand().on(3).options.agent, 3);
  assert.throws(() => demand().on(JSON.parse("{}").id), /not undefined/);
});
