// Whether it is night, and until when.

const HOUR = 3_600_000;
const DAY = 24 * HOUR;

export interface Hours {
  from: number;
  until: number;
  utcOffset: number;
}

/** Says which shift a wall time is in, and the wall time at which that ends. */
export function shiftAt(wall: number, { from, until, utcOffset }: Hours) {
  const local = wall + Math.round(utcOffset * HOUR);
  // An hour that begins this very moment comes next in a day.
  const untilNext = (hour: number) => DAY - ((((local - hour * HOUR) % DAY) + DAY) % DAY);
  const [dusk, dawn] = [untilNext(from), untilNext(until)];
  return { isNight: dawn < dusk, endsAt: wall + Math.min(dusk, dawn) };
}

/** Writes an hour as a clock shows it: `06:00`. */
export function clockTime(hour: number): string {
  return `${String(hour).padStart(2, "0")}:00`;
}
