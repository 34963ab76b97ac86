import { Slots, framework, s } from "#kelson";

export default framework({ name: "my-framework", version: "0.1.0" }).kind("MyKind", {
  description: "Keeps some tasks running.",
  // Fields in addition to the task template: run, resources, ports and so on.
  spec: {
    count: s.integer({ min: 0, max: 1000, default: 1, description: "Number of tasks to run." }),
  },
  count: "count",

  // Called on every change that affects a workload.
  tend(work) {
    Slots.count(work.spec.count).keep(work);
  },
});
