// What the author of a framework uses: `framework` to declare it, `s` for the fields of its kinds,
// `Work` to tend one workload, `Slots` to keep tasks running. README.md says what is where.

export { log } from "./ambient.js";
export { Backoff } from "./backoff.js";
export { attribute } from "./constraints.js";
export { Demand, demand } from "./demand.js";
export { UserError } from "./errors.js";
export * as s from "./fields.js";
export { Framework, framework } from "./framework.js";
export { Kept, StateMap } from "./kept.js";
export { ms } from "./quantity.js";
export { Agent, Task, Workload } from "./rows.js";
export { Schema } from "./schema.js";
export { Seat } from "./seat.js";
export { Slots } from "./slots.js";
export * from "./types.js";
export { Work } from "./work.js";
