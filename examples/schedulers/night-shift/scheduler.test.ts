import assert from "node:assert/strict";
import { test } from "node:test";
import { play, scenarioFiles } from "#kelson/testing";
import scheduler from "./scheduler.ts";
import { shiftAt } from "./shift.ts";

for (const file of scenarioFiles()) {
  test(file, () => {
    play(scheduler, file);
  });
}

test("a night begins with its first millisecond and ends before that of the morning", () => {
  const india = { from: 22, until: 6, utcOffset: 5.5 };
  const [dusk, dawn] = [Date.parse("2026-01-01T22:00+05:30"), Date.parse("2026-01-02T06:00+05:30")];
  assert.deepEqual(shiftAt(dusk - 1, india), { isNight: false, endsAt: dusk });
  assert.deepEqual(shiftAt(dusk, india), { isNight: true, endsAt: dawn });
  assert.equal(shiftAt(dawn, india).isNight, false);
});

test("a night need not cross midnight", () => {
  const spec = { day: 0, night: 2, from: 1, until: 3 };
  play(scheduler, {
    steps: [
      { agents: { count: 1 } },
      { apply: { kind: "NightShift", name: "index", spec } },
      { expect: { workload: "index", running: 0 } },
      { wait: "90m" },
      { expect: { workload: "index", running: 2 } },
      { wait: "2h" },
      { expect: { workload: "index", running: 0 } },
    ],
  });
});
