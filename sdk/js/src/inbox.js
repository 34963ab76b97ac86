// What a turn is shown beside the rows: offers, refusals, calls and messages.

import { FUEL } from "./fuel.js";

/** @import { Context } from "./context.js" */
/** @import { ById, Ids } from "./ids.js" */
/** @import { Call, Message, Refusal } from "./types.js" */

/**
 * Room for `count` tasks of a row of demand on one agent.
 * @typedef {{ id: number, key: number, generation: number, agent: number, count: number }} Offer
 */

/** @type {Refusal["operation"][]} */
const OPERATIONS = [
  "other", "launch", "kill", "forget", "status", "declareGood", "quarantine", "note", "demand",
  "write", "reply", "send",
];
/** @type {Refusal["code"][]} */
const CODES = [
  "other", "notOffered", "unknown", "over", "quarantined", "noPlace", "namespaceLimit", "beyond",
];

/**
 * Reads the offers by workload, and which workloads have some.
 * @param {Context} context
 */
export function readOffers(context) {
  const { tables } = context.treaty;
  /** @type {ById<Offer[]>} */
  const offers = {};
  /** @type {Ids} */
  const offered = {};
  for (let number = 0; ; number++) {
    const { offer, key, agent, count } = tables.offers(number);
    if (offer.length === 0) return { offers, offered };
    const { workload, generation } = tables.offerDemands(number);
    workload.forEach((id, row) => {
      offered[id] = id;
      (offers[id] ??= []).push({
        id: offer[row],
        key: key[row],
        generation: generation[row],
        agent: agent[row],
        count: count[row],
      });
    });
    context.spent += offer.length * FUEL.knownRow;
  }
}

/**
 * Reads what was refused of the last turn into the context.
 * @param {Context} context
 */
export function readRefusals(context) {
  const { tables } = context.treaty;
  for (let number = 0; ; number++) {
    const page = tables.refusals(number);
    if (page.subject.length === 0) return;
    const details = tables.refusalDetails(number);
    page.subject.forEach((subject, row) => {
      const operation = OPERATIONS[details.operation[row]] ?? "other";
      const code = CODES[details.code[row]] ?? "other";
      const slot = details.slot[row];
      const refusal = { operation, code, reason: page.reason[row], subject, slot };
      context.refusals.push(refusal);
      const owner = ownerOf(refusal, context);
      if (owner) (context.refusalsOf[owner] ??= []).push(refusal);
    });
    context.spent += page.subject.length * FUEL.newRow;
  }
}

/**
 * @param {Refusal} refusal
 * @param {Context} context
 */
function ownerOf({ operation, subject }, { cluster }) {
  if (["kill", "forget", "send"].includes(operation)) return cluster.tasks[subject]?.workload;
  return operation === "reply" || operation === "other" ? undefined : subject;
}

/**
 * Reads the calls that wait, the oldest first; the arguments of each only once it is its turn.
 * @param {Context} context
 * @returns {Generator<[id: number, call: Call]>}
 */
export function* readCalls(context) {
  const { tables } = context.treaty;
  for (let number = 0; ; number++) {
    const { call, callSince, verb, caller } = tables.calls(number);
    if (call.length === 0) return;
    for (const [row, id] of call.entries()) {
      const args = context.parse(tables.callArguments(id) ?? "null");
      yield [id, { verb: verb[row], args, caller: caller[row], since: callSince[row] }];
    }
  }
}

/**
 * Reads what tasks have said by workload, and of which workloads they are.
 * @param {Context} context
 */
export function readMessages(context) {
  /** @type {ById<Message[]>} */
  const messages = {};
  /** @type {Ids} */
  const senders = {};
  for (let number = 0; ; number++) {
    const page = context.treaty.tables.messages(number);
    if (page.task.length === 0) return { messages, senders };
    // They do not come again, so their tasks must be known now, whatever that costs.
    context.spent += context.cluster.catchUp();
    page.task.forEach((id, row) => {
      const task = context.cluster.tasks[id];
      if (!task) return;
      senders[task.workload] = task.workload;
      const body = context.parse(page.body[row]);
      (messages[task.workload] ??= []).push({ task, number: page.message[row], body });
    });
    context.spent += page.task.length * FUEL.knownRow;
  }
}
