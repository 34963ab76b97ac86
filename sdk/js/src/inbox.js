// What a turn is shown beside rows and offers: refusals, calls and messages.

import { TABLE } from "./columns.js";
import { FUEL } from "./fuel.js";

/** @import { Context } from "./context.js" */
/** @import { ById, Ids } from "./ids.js" */
/** @import { Call, Message, Refusal } from "./types.js" */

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
 * Fetches the pages of what was refused of the last turn into the context.
 * @param {Context} context
 */
export function fetchRefusals(context) {
  for (let number = 0; ; number++) {
    const page = context.treaty.tables.refusals(number);
    if (page.subject.length === 0) return;
    context.refused.push(page);
    // Set aside now, since the last look of the turn may be the one that asks.
    context.spent += page.subject.length * FUEL.newRow;
  }
}

/**
 * The rows of those pages, which are made when they are first asked for.
 * @param {Context} context
 */
export function refusalsOf(context) {
  if (context.refusals) return context.refusals;
  /** @type {NonNullable<Context["refusals"]>} */
  const refusals = { all: [], byWorkload: {} };
  context.refused.forEach((page, number) => {
    const details = context.treaty.tables.refusalDetails(number);
    page.subject.forEach((subject, row) => {
      const operation = OPERATIONS[details.operation[row]] ?? "other";
      const code = CODES[details.code[row]] ?? "other";
      const slot = details.slot[row];
      const refusal = { operation, code, reason: page.reason[row], subject, slot };
      refusals.all.push(refusal);
      const owner = ownerOf(refusal, context);
      if (owner) (refusals.byWorkload[owner] ??= []).push(refusal);
    });
  });
  return (context.refusals = refusals);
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
  for (let number = 0; number < tables.pages(TABLE.calls); number++) {
    const { call, callSince, verb, caller } = tables.calls(number);
    for (const [row, id] of call.entries()) {
      const args = context.parse(tables.callArguments(id) ?? "null");
      yield [id, { verb: verb[row], args, caller: caller[row], since: callSince[row] }];
    }
  }
}

/**
 * Reads what tasks have said by workload, and of which workloads they are. Bodies are still texts.
 * @param {Context} context
 */
export function readMessages(context) {
  /** @type {ById<{ task: Message["task"], number: number, body: any }[]>} */
  const messages = {};
  /** @type {Ids} */
  const senders = {};
  for (let number = 0; number < context.treaty.tables.pages(TABLE.messages); number++) {
    const page = context.treaty.tables.messages(number);
    // They do not come again, so their tasks must be known now, whatever that costs.
    context.spent += context.cluster.catchUp();
    page.task.forEach((id, row) => {
      const task = context.cluster.tasks[id];
      if (!task) return;
      senders[task.workload] = task.workload;
      const body = page.body[row];
      (messages[task.workload] ??= []).push({ task, number: page.message[row], body });
    });
    context.spent += page.task.length * FUEL.knownRow;
  }
  return { messages, senders };
}
