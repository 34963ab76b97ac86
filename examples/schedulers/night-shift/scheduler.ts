// Workloads that keep `day` tasks, and at night more, as far as a cap and free room allow.

import { type Infer, type Kept, type Seat, type Work, Slots, framework, s } from "#kelson";
import { clockTime, shiftAt } from "./shift.ts";

const config = {
  maxExtra: s.integer({
    min: 0,
    default: 100,
    description: "How many tasks beyond `day` all NightShifts of one namespace may have together.",
  }),
};

const spec = {
  day: s.integer({ min: 0, max: 1000, default: 1, description: "How many tasks always run." }),
  night: s.integer({ min: 0, max: 1000, description: "How many may run at night, in all." }),
  from: s.integer({ min: 0, max: 23, default: 22, description: "The hour at which night begins." }),
  until: s.integer({ min: 0, max: 23, default: 6, description: "The hour at which it ends." }),
  utcOffset: s.number({
    min: -12,
    max: 14,
    default: 0,
    description: "By how many hours these are ahead of UTC: 5.5 in India, -5 in Peru.",
  }),
  backoff: s.backoff(),
  update: s.rolling(),
};

type Config = Infer<typeof config>;
type NightShift = Work<Infer<typeof spec>, Config>;

/** Extra tasks take what is free: nobody gives way, and the day's tasks of all others go first. */
const EXTRA = { sparing: true, priority: -1 };

const COUNT = s.integer({ min: 0 });

// Each workload keeps how many extra tasks it holds of the cap, and the seat keeps their sum. So no
// look goes through other workloads, and those that have read the sum are tended when it changes.
const sums = (seat: Seat) => seat.state("sums", COUNT);
const heldByAll = (seat: Seat) => sums(seat).get("extra") ?? 0;

/** Changes what a workload holds, and the sum with it. */
function hold(seat: Seat, held: Kept<number>, count: number): void {
  const sum = heldByAll(seat) - (held.get() ?? 0) + count;
  if (count > 0) held.set(count);
  else held.delete();
  if (sum > 0) sums(seat).set("extra", sum);
  else sums(seat).delete("extra");
}

/** Takes as much of what is wanted as the cap has left: first come, first served. */
function claim(work: NightShift, wanted: number): number {
  const held = work.kept("extra", COUNT);
  const before = held.get() ?? 0;
  // By day the sum is not read, so that what others do brings no look.
  if (wanted === 0 && before === 0) return 0;
  const left = work.config.maxExtra - (heldByAll(work.seat) - before);
  const count = Math.max(Math.min(wanted, left), 0);
  if (count !== before) {
    hold(work.seat, held, count);
    work.note(`extra tasks: ${count}, after ${before}`);
  }
  return count;
}

function tend(work: NightShift): void {
  const { day, night, until, backoff, update } = work.spec;
  const { isNight, endsAt } = shiftAt(work.wall, work.spec);
  work.wakeAtWall(endsAt);

  const wanted = isNight ? night - day : 0;
  const extra = claim(work, wanted);
  const { status, healthy, stale, waiting } = Slots.count(day + extra)
    .backoff(backoff)
    .rolling(update)
    .startWith((slot) => (slot < day ? undefined : EXTRA))
    .keep(work);
  if (wanted === 0) return;

  let message = `${status.message}; night until ${clockTime(until)}`;
  if (extra < wanted) message += `, ${wanted - extra} held back by maxExtra`;
  // Extra tasks are a bonus: a workload is not unwell because there is no room for them.
  const isWell =
    stale === 0 && healthy + waiting.length === day + extra && waiting.every((slot) => slot >= day);
  if (isWell && status.health !== "degraded") work.say({ health: "healthy", message });
  else work.say({ ...status, message });
}

export default framework({ name: "night-shift", version: "0.1.0", config })
  .kind("NightShift", {
    description: "Keeps `day` tasks running, and at night up to `night` where room is free.",
    spec,
    tend,
    *validate({ day, night, from, until }) {
      if (night < day) yield { pointer: "/night", message: `must be ${day} at least, as day is` };
      if (from === until) yield { pointer: "/until", message: "must be another hour than from" };
    },
  })
  .query("extra", (seat) => ({ held: heldByAll(seat), max: seat.config.maxExtra }))
  .onRemoved(({ seat, kept }) => hold(seat, kept("extra", COUNT), 0));
