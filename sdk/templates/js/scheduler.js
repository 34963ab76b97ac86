import { Slots, framework, s } from "#kelson";

export default framework({ name: "my-framework", version: "0.1.0" }).kind("MyKind", {
  description: "Keeps some tasks running.",
  // These stand beside what any task may say: run, resources, ports and so on.
  spec: {
    count: s.integer({ min: 0, max: 1000, default: 1, description: "How many tasks are to run." }),
  },
  count: "count",

  // Called for one workload whenever something about it has changed.
  tend(work) {
    Slots.count(work.spec.count).keep(work);
  },
});
