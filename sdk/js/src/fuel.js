// What things cost in QuickJS, in units of fuel, as measured. A scheduler cannot read how much it
// has left, so a turn adds these up and leaves the rest of its work to the next.

export const FUEL = {
  /** What a turn plans to use of its 150 million; the rest is for the collector and bad guesses. */
  turn: 80_000_000,
  /** A row, beyond the 10,000 that it brings: one that is new, and one that was seen before. */
  newRow: 45_000,
  knownRow: 10_000,
  /** A workload that waits in line. */
  due: 4_000,
  /** A look with a modest `tend`, each task in it, and a specification beside its bytes. */
  look: 350_000,
  task: 4_000,
  spec: 200_000,
  /** A slot of `Slots`, and what it costs more where it is not as it should be. */
  slot: 8_000,
  unsettledSlot: 30_000,
  /** An operation, or a read or write by call. */
  wish: 50_000,
  /** A row of demand, from `Work.start` to the kernel. */
  demand: 160_000,
  /** A byte of JSON that is read or written. */
  byte: 500,
};
