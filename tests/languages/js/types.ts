// What `tsc` must infer, and what it must refuse. It is checked, and never run.

import { type Infer, Slots, demand, framework, s } from "#kelson";

type Same<A, B> =
  (<T>() => T extends A ? 1 : 2) extends <T>() => T extends B ? 1 : 2 ? true : false;
const same = <A, B>(_: Same<A, B>) => {};

const spec = {
  count: s.integer({ default: 1 }),
  colour: s.oneOf(["red", "blue"], { default: "red" }),
  burns: s.duration().optional(),
  shades: s.array(s.object({ name: s.string() })),
};

same<
  Infer<typeof spec>,
  {
    readonly count: number;
    readonly colour: "red" | "blue";
    readonly burns?: number | undefined;
    readonly shades: readonly { readonly name: string }[];
  }
>(true);

// @ts-expect-error: a default is one of the words.
s.oneOf(["red"], { default: "green" });

framework({ name: "lamps", version: "1", config: { max: s.integer() } }).kind("Lamp", {
  spec,
  // @ts-expect-error: the count is a field.
  count: "number",
  tend(work) {
    same<typeof work.spec.colour, "red" | "blue">(true);
    same<typeof work.config.max, number>(true);
    const lit = work.kept("lit", s.boolean());
    same<ReturnType<typeof lit.get>, boolean | undefined>(true);
    // @ts-expect-error: what is kept has its type.
    lit.set(1);
    // @ts-expect-error: rows are the kernel's.
    work.tasks[0].state = "failed";
    // @ts-expect-error: there is no such reason.
    work.kill(work.tasks[0], "bored");
    Slots.count(work.spec.count).startWith(demand().sparing()).keep(work);
  },
  variables: ({ shades }) => shades.map(({ name }) => name),
  validateChange: (_, before) => void same<typeof before.count, number>(true),
  // @ts-expect-error: only tend starts tasks.
  calls: { light: (work) => work.start([0]) },
  // @ts-expect-error: a query changes nothing.
  queries: { look: (work) => work.note("seen") },
});
