/** The arguments of `tables.pages`. */
export const TABLE = {
  workloads: 0,
  tasks: 1,
  agents: 2,
  offers: 3,
  refusals: 4,
  calls: 5,
  messages: 6,
};
